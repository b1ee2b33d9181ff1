{{- /*
These hooks run before Helm changes the StatefulSet. If one fails, no pod has seen the new values.
*/ -}}
{{- $running := include "corral.running" . | fromJson -}}
{{- $before := dig "spec" "replicas" (int .Values.replicas) $running | int -}}
{{- $pods := list -}}
{{- range until (max $before .Values.replicas | int) -}}
{{- $pods = printf "%s-%d.%s:%v" (include "corral.name" $) . (include "corral.domain" $) (include "corral.ports" $ | fromJson).metrics | append $pods -}}
{{- end -}}
{{- $env := dict "PODS" (join " " $pods) "REPLICAS" (int .Values.replicas) "TIMEOUT_SECONDS" (int .Values.rollout.checkSeconds) -}}
{{- $job := dict "root" . "component" "check" "hook" "pre-upgrade" "ordinal" 0 -}}
{{- $wait := .Files.Get "wait-for-voters.sh" -}}
{{- /* Stopped members have no leader, nor have those that follow ZooKeeper or need a restore. */ -}}
{{- $waits := and .Values.rollout.waitForVoters $before (not .Values.migrateFrom) (not .Values.restore.file) -}}
{{- $script := print (include "corral.check" .) "\n" -}}
{{- if $waits -}}
{{- $script = print $script $wait -}}
{{- end }}
{{ include "corral.job" (merge (dict "name" "check" "weight" 1 "script" $script "env" $env) $job) }}
---
# Helm also rolls back to a revision that the check has rejected. A rollback is the cure for a member
# that is down, so it waits for none.
{{- $recheck := print "(" (include "corral.check" .) `) && exit
echo "Helm accepts no upgrade until you roll back to a good revision: see helm history."
exit 1` }}
{{ include "corral.job" (merge (dict "name" "recheck" "hook" "pre-rollback" "weight" 1 "script" $recheck) $job) }}
{{- if and $waits (gt $before (int .Values.replicas)) }}
---
# Members leave the ensemble while they still run. Otherwise the others would be a bare majority.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "corral.name" . }}-members
  labels:
    {{- include "corral.labels" . | nindent 4 }}
    app.kubernetes.io/managed-by: Helm
  annotations:
    meta.helm.sh/release-name: {{ .Release.Name | quote }}
    meta.helm.sh/release-namespace: {{ .Release.Namespace | quote }}
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "2"
data:
  servers.cfg: {{ include "corral.serverLines" . | toJson }}
---
{{ include "corral.job" (merge (dict "name" "shrink" "weight" 3 "script" $wait "env" (merge (dict "WANTED" (include "corral.voters" .)) $env)) $job) }}
{{- end }}
