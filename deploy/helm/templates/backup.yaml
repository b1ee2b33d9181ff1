{{- if .Values.backup.enabled }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "corral.name" . }}-backup
  labels: {{- include "corral.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "corral.claim" .Values.backup | nindent 2 }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print (include "corral.name" .) "-backup") }}
{{- if ne (dig "status" "phase" "" $claim) "Bound" }}
{{- $pod := include "corral.jobPod" . }}
{{- $container := include "corral.jobContainer" . }}
---
# Most storage classes bind a claim when a pod uses it, and `helm --wait` waits for that.
apiVersion: batch/v1
kind: Job
metadata:
  # A job cannot change, so other settings need another name.
  name: {{ include "corral.name" . }}-bind-{{ print $pod $container | sha256sum | trunc 6 }}
  labels: {{- include "corral.labels" . | nindent 4 }}
spec:
  template:
    spec:
      {{- $pod | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: bind
          {{- $container | nindent 10 }}
          command: [ls, /data]
          volumeMounts:
            - { name: backups, mountPath: /data }
      volumes:
        - name: backups
          persistentVolumeClaim: { claimName: {{ include "corral.name" . }}-backup }
{{- end }}
{{- $generated := print (include "corral.name" .) "-backup-login" }}
{{- if include "corral.hasBackupLogin" . }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $generated }}
  labels: {{- include "corral.labels" . | nindent 4 }}
data:
  auth: {{ include "corral.backupLogin" . | b64enc }}
{{- end }}
{{- /* The job asks one member after the other, because any of them may be restarting. */}}
{{- $servers := list }}
{{- range until (int .Values.replicas) }}
{{- $servers = printf "http://%s-%d.%s:%v" (include "corral.name" $) . (include "corral.domain" $) (include "corral.ports" $ | fromJson).admin | append $servers }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "corral.name" . }}-backup
  labels: {{- include "corral.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  suspend: {{ or .Values.restore.file .Values.migrateFrom | empty | not }}
  jobTemplate:
    spec:
      # A job whose pod cannot start would block all later ones. A download may take 30 minutes.
      activeDeadlineSeconds: 2400
      template:
        metadata:
          labels: {{- include "corral.labels" . | nindent 12 }}
        spec:
          {{- include "corral.jobPod" . | nindent 10 }}
          restartPolicy: OnFailure
          containers:
            - name: backup
              {{- include "corral.jobContainer" . | nindent 14 }}
              command:
                - corral
                - backup
                - --server={{ join "," $servers }}
                - --keep={{ int .Values.backup.keep }}
                {{- with .Values.backup.keepDaily }}
                - --keep-daily={{ int . }}
                {{- end }}
                - /data
              env:
                - name: CORRAL_AUTH
                  valueFrom:
                    secretKeyRef: { name: {{ .Values.backup.authSecret | default $generated | quote }}, key: auth }
              volumeMounts:
                - { name: backups, mountPath: /data }
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: {{ include "corral.name" . }}-backup }
{{- end }}
