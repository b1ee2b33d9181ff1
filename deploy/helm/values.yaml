# docs/reference/chart.md describes each value, and values.schema.json rejects all others.
image: corral:latest
imagePullPolicy: IfNotPresent
imagePullSecrets: []

replicas: 3
observers: 0
config: ""
migrateFrom: ""
env: []
secrets: []

auth:
  superDigestSecret: ""
  jaasSecret: ""
  required: false

kerberos:
  keytabSecret: ""
  realm: ""
  principal: ""
  krb5Conf: ""
  rules: []
  removeHostFromPrincipal: false
  removeRealmFromPrincipal: false

storage:
  persistent: true
  size: 10Gi
  logSize: ""
  className: ""

resources:
  requests: { cpu: 250m, memory: 1Gi }
  limits: { memory: 1Gi }

rollout:
  waitForVoters: true
  checkSeconds: 240

probes:
  startupSeconds: 600
  livenessSeconds: 60

spread: DoNotSchedule
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
serviceAccountName: ""
runAs: 1000
podAnnotations: {}
podLabels: {}
initContainers: []
extraVolumes: []
extraVolumeMounts: []

clusterDomain: cluster.local
networkPolicy: true

service:
  type: ClusterIP
  annotations: {}

serviceMonitor:
  enabled: false
  labels: {}

backup:
  enabled: false
  schedule: "0 * * * *"
  keep: 24
  keepDaily: 0
  size: 20Gi
  className: ""
  authSecret: ""

restore:
  file: ""
  claim: ""
