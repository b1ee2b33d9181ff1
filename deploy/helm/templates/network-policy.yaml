{{- if .Values.networkPolicy }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "corral.name" . }}
  labels: {{- include "corral.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "corral.memberLabels" . | nindent 6 }}
  ingress:
    # Clients, clients with TLS at the usual port, and Prometheus.
    - ports: [{ port: 2181 }, { port: 2281 }, { port: 7000 }]
    - from:
        - podSelector:
            matchLabels: {{- include "corral.labels" . | nindent 14 }}
{{- end }}
