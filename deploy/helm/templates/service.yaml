apiVersion: v1
kind: Service
metadata:
  name: {{ include "corral.name" . }}
  labels: {{- include "corral.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Members need each other to become ready. And no member is ready while one recovers, although the
  # others serve. Clients skip a member that does not serve by themselves.
  publishNotReadyAddresses: true
  selector: {{- include "corral.memberLabels" . | nindent 4 }}
  ports:
    - { name: client, port: 2181 }
    - { name: peer, port: 2888 }
    - { name: metrics, port: 7000 }
    - { name: admin, port: 8080 }
