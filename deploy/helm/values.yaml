# Build the image with `make image`, and push it to a registry that the cluster can reach.
image: corral:latest
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# The number of members. Read docs/kubernetes.md before you change it in a running ensemble.
replicas: 3
# This many members have no vote: those with the highest numbers.
observers: 0

# Further lines of zoo.cfg. They take precedence over those of the chart.
config: ""

# The zoo.cfg of a running ZooKeeper that the members follow and take over: see docs/migration.md.
migrateFrom: ""

# Secrets with key stores or passwords. Each is mounted at /secrets/NAME.
secrets: []

storage:
  size: 10Gi
  # Empty for the cluster's default.
  className: ""

# A member derives its limit for data from the memory limit.
resources:
  requests: { cpu: 250m, memory: 1Gi }
  limits: { memory: 1Gi }

# DoNotSchedule leaves a member pending rather than placing the members unevenly on the nodes.
spread: DoNotSchedule
nodeSelector: {}
tolerations: []
clusterDomain: cluster.local

# Closes the peer port and the AdminServer to pods of other applications.
networkPolicy: true

backup:
  enabled: false
  schedule: "0 * * * *"
  keep: 24
  size: 20Gi
  className: ""
  # A secret whose key `auth` holds credentials such as `digest:super:password`.
  authSecret: ""
