{{/* The name of the StatefulSet and its service. Kubernetes appends to it, up to 63 characters. */}}
{{- define "corral.name" -}}
{{- ternary .Release.Name (print .Release.Name "-corral") (contains "corral" .Release.Name) | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{/* The domain below which each member has its name. */}}
{{- define "corral.domain" -}}
{{ include "corral.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "corral.labels" -}}
app.kubernetes.io/name: corral
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "corral.memberLabels" -}}
{{ include "corral.labels" . }}
app.kubernetes.io/component: member
{{- end -}}

{{/* The settings of every pod. */}}
{{- define "corral.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- end -}}

{{/* The settings of every container. */}}
{{- define "corral.container" -}}
image: {{ .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy | quote }}
resources: {{ toJson .Values.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end -}}

{{/* A volume claim, from a map with `size` and `className`. */}}
{{- define "corral.claim" -}}
accessModes: [ReadWriteOnce]
resources:
  requests: { storage: {{ .size | quote }} }
{{- with .className }}
storageClassName: {{ . | quote }}
{{- end }}
{{- end -}}
