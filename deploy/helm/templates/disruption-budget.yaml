apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "corral.name" . }}
  labels: {{- include "corral.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "corral.memberLabels" . | nindent 6 }}
