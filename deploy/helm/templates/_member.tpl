{{/* The configuration of a member, which its pod and the jobs that act for it share. */}}

{{/*
The files are annotations of the pod, so a running pod keeps those that it started with. They must
not depend on the number of members, so that scaling restarts no pod.
*/}}
{{- define "corral.annotations" -}}
corral/zoo.cfg: {{ include "corral.zooCfg" . | toJson }}
corral/old.cfg: {{ toJson .Values.migrateFrom }}
{{- if include "corral.keytabSecret" . }}
corral/krb5.conf: {{ include "corral.krb5Conf" . | toJson }}
corral/jaas.conf: {{ printf "Server { %s };" (include "corral.loginModule" .) | toJson }}
{{- end }}
{{- end -}}

{{- define "corral.zooCfg" -}}
dataDir=/data
{{- if .Values.storage.logSize }}
dataLogDir=/datalog
{{- end }}
dynamicConfigFile=/conf/servers.cfg
corral.reloadServerLines=true
clientPort=2181
tickTime=2000
standaloneEnabled=false
quorumListenOnAllIPs=true
4lw.commands.whitelist=ruok,srvr,mntr
metricsProvider.className=PrometheusMetricsProvider
{{- if .Values.backup.enabled }}
admin.serverAddress=0.0.0.0
{{- end }}
{{- if include "corral.hasBackupLogin" . }}
corral.adminUser.chartBackup={{ include "corral.backupUser" . }}
{{- end }}
{{- if or .Values.auth.jaasSecret (include "corral.keytabSecret" .) }}
java.security.auth.login.config={{ empty .Values.auth.jaasSecret | ternary "/conf" "/auth" }}/jaas.conf
authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
{{- end }}
{{- if include "corral.keytabSecret" . }}
{{ include "corral.kerberosKeys" . }}
{{- end }}
{{- if .Values.auth.required }}
sessionRequireClientSASLAuth=true
{{- end }}
{{ .Values.config }}
{{- end -}}

{{- define "corral.serverLines" -}}
{{- range until (int .Values.replicas) -}}
{{- $role := ge . (int (include "corral.voters" $)) | ternary ":observer" "" -}}
server.{{ add1 . }}={{ include "corral.name" $ }}-{{ . }}.{{ include "corral.domain" $ }}:2888:3888{{ $role }}
{{ end -}}
{{- end -}}

{{- define "corral.env" -}}
- name: REVISION
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['controller-revision-hash']" }
{{- $flags := list }}
{{- with .Values.auth.superDigestSecret }}
- name: SUPER_DIGEST
  valueFrom:
    secretKeyRef: { name: {{ quote . }}, key: digest }
{{- $flags = append $flags "-Dzookeeper.DigestAuthenticationProvider.superDigest=$(SUPER_DIGEST)" }}
{{- end }}
{{- if include "corral.keytabSecret" . }}
- name: ORDINAL
  valueFrom:
    fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
{{- $flags = include "corral.principal" . | replace "{ordinal}" "$(ORDINAL)" | print "-Dprincipal=" | append $flags }}
{{- end }}
{{- with $flags }}
- name: JAVA_TOOL_OPTIONS
  value: {{ join " " . | quote }}
{{- end }}
{{- range .Values.env }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{- define "corral.mounts" -}}
- { name: data, mountPath: /data }
- { name: config, mountPath: /conf }
{{- if .Values.storage.logSize }}
- { name: log, mountPath: /datalog }
{{- end }}
{{- if .Values.auth.jaasSecret }}
- { name: jaas, mountPath: /auth }
{{- end }}
{{- if include "corral.keytabSecret" . }}
{{- /* The whole folder, because the kubelet does not renew a file that is mounted by `subPath`. */}}
- { name: keytab, mountPath: /kerberos }
{{- end }}
{{- range $index, $name := .Values.secrets }}
- { name: secret-{{ $index }}, mountPath: {{ print "/secrets/" $name | quote }} }
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The names of the volumes with a member's data, as a JSON list. */}}
{{- define "corral.dataVolumes" -}}
{{ empty .Values.storage.logSize | ternary (list "data") (list "data" "log") | toJson }}
{{- end -}}

{{/* All other volumes. `servers.cfg` is the last source, which the caller adds. */}}
{{- define "corral.volumes" -}}
{{- with .Values.auth.jaasSecret }}
- name: jaas
  secret: { secretName: {{ quote . }}, defaultMode: 288 }
{{- end }}
{{- with include "corral.keytabSecret" . }}
- name: keytab
  secret: { secretName: {{ quote . }}, defaultMode: 288 }
{{- end }}
{{- range $index, $name := .Values.secrets }}
- name: secret-{{ $index }}
  # Mode 0440.
  secret: { secretName: {{ quote $name }}, defaultMode: 288 }
{{- end }}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
- name: config
  projected:
    sources:
      - downwardAPI:
          items:
            - { path: zoo.cfg, fieldRef: { fieldPath: "metadata.annotations['corral/zoo.cfg']" } }
            - { path: old.cfg, fieldRef: { fieldPath: "metadata.annotations['corral/old.cfg']" } }
            {{- if include "corral.keytabSecret" . }}
            - { path: krb5.conf, fieldRef: { fieldPath: "metadata.annotations['corral/krb5.conf']" } }
            - { path: jaas.conf, fieldRef: { fieldPath: "metadata.annotations['corral/jaas.conf']" } }
            {{- end }}
{{- end -}}
