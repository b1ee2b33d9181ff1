apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "corral.name" . }}
  labels: {{- include "corral.labels" . | nindent 4 }}
data:
  zoo.cfg: |
    dataDir=/data
    clientPort=2181
    tickTime=2000
    standaloneEnabled=false
    quorumListenOnAllIPs=true
    4lw.commands.whitelist=ruok,srvr,mntr
    metricsProvider.className=PrometheusMetricsProvider
    {{- if .Values.backup.enabled }}
    admin.serverAddress=0.0.0.0
    {{- end }}
    {{- range until (int .Values.replicas) }}
    {{- $role := ge . (sub $.Values.replicas $.Values.observers) | ternary ":observer" "" }}
    server.{{ add1 . }}={{ include "corral.name" $ }}-{{ . }}.{{ include "corral.domain" $ }}:2888:3888{{ $role }}
    {{- end }}
    {{- .Values.config | nindent 4 }}
  {{- with .Values.migrateFrom }}
  old.cfg: {{ toJson . }}
  {{- end }}
