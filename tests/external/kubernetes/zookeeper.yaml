# ZooKeeper as people run it, for the test of the migration. Clients use the Service `old`.
apiVersion: v1
kind: Service
metadata: { name: old }
spec:
  selector: { app: old }
  ports: [{ port: 2181 }]
---
apiVersion: v1
kind: Service
metadata: { name: peers }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: old }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: old }
spec:
  replicas: 3
  serviceName: peers
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: old } }
  template:
    metadata: { labels: { app: old } }
    spec:
      securityContext: { runAsNonRoot: true, fsGroup: 1000, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: zookeeper
          image: corral:on-cluster-java
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          command:
            - bash
            - -c
            - |
              echo $((${HOSTNAME##*-} + 1)) >/data/myid
              exec /opt/java/bin/java -Xmx128m -Dnetworkaddress.cache.ttl=1 -cp '/opt/zookeeper/lib/*' \
                org.apache.zookeeper.server.quorum.QuorumPeerMain /conf/zoo.cfg
          readinessProbe:
            exec: { command: [corral, health, "127.0.0.1:2181"] }
            periodSeconds: 2
          volumeMounts: [{ name: data, mountPath: /data }, { name: config, mountPath: /conf }]
      volumes: [{ name: data, emptyDir: {} }, { name: config, configMap: { name: old } }]
