{{- $ports := include "corral.ports" . | fromJson -}}
# The names of the members.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "corral.name" . }}
  labels: {{- include "corral.memberLabels" . | nindent 4 }}
spec:
  clusterIP: None
  # Members need each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "corral.memberLabels" . | nindent 4 }}
  ports:
    {{- range $name, $port := $ports }}
    {{- /* A service mesh would otherwise detect HTTP/2 on the peer port, and hide dead peers. */}}
    - { name: {{ $name }}, port: {{ $port }}{{ if eq $name "peer" }}, appProtocol: tcp{{ end }} }
    {{- end }}
---
# Addresses for clients outlive the pods. A cached address of a pod leads nowhere after a rollout,
# and kazoo waits for it until its session has expired. This one leads to any ready member.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "corral.name" . }}-client
  labels: {{- include "corral.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "corral.memberLabels" . | nindent 4 }}
  ports:
    {{- range $name, $port := pick $ports "client" "secure" "keeper" }}
    - { name: {{ $name }}, port: {{ $port }} }
    {{- end }}
{{- /*
The Service of a removed member stays, and refuses the clients that still have its address. Without
it, their connection attempts would hang for as long as DNS caches that address.
*/}}
{{- $ordinals := until (int .Values.replicas) }}
{{- range (lookup "v1" "Service" .Release.Namespace "").items }}
{{- $ordinal := splitList "-" .metadata.name | last | atoi }}
{{- if eq .metadata.name (printf "%s-client-%d" (include "corral.name" $) $ordinal) }}
{{- $ordinals = append $ordinals $ordinal | uniq }}
{{- end }}
{{- end }}
{{- range $ordinals }}
---
# One member. A client whose member falls silent has time for one more attempt, and the shared
# Service could send it to the same pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "corral.name" $ }}-client-{{ . }}
  labels: {{- include "corral.labels" $ | nindent 4 }}
spec:
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "corral.name" $ }}-{{ . }}
  ports:
    {{- range $name, $port := pick $ports "client" "secure" "keeper" }}
    - { name: {{ $name }}, port: {{ $port }} }
    {{- end }}
{{- end }}
