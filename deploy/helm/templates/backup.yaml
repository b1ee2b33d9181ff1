{{- if .Values.backup.enabled }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "corral.name" . }}-backup
  labels: {{- include "corral.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "corral.claim" .Values.backup | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "corral.name" . }}-backup
  labels: {{- include "corral.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A job whose pod cannot start would block all later ones. A download may take 30 minutes.
      activeDeadlineSeconds: 2400
      template:
        metadata:
          labels: {{- include "corral.labels" . | nindent 12 }}
        spec:
          {{- include "corral.pod" . | nindent 10 }}
          restartPolicy: OnFailure
          containers:
            - name: backup
              {{- include "corral.container" . | nindent 14 }}
              command:
                - corral
                - backup
                - --server={{ include "corral.domain" . }}:8080
                - --keep={{ int .Values.backup.keep }}
                - /data
              {{- with .Values.backup.authSecret }}
              env:
                - name: CORRAL_AUTH
                  valueFrom:
                    secretKeyRef: { name: {{ quote . }}, key: auth }
              {{- end }}
              volumeMounts:
                - { name: backups, mountPath: /data }
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: {{ include "corral.name" . }}-backup }
{{- end }}
