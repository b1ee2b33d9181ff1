{{- with .Values.restore.file }}
{{- $env := dict "FILE" (print "/backups/" .) }}
{{- $job := dict "root" $ "component" "restore" "env" $env }}
{{- /* The members stop only when the backup is verified. */}}
{{- $verify := `corral restore --check "$FILE" || { echo "the volume has:"; ls /backups; exit 1; }` }}
{{ include "corral.job" (merge (dict "name" "verify" "component" "verify" "hook" "pre-upgrade" "weight" 2 "ordinal" 0 "script" $verify "onBackups" true) $job) }}
{{- /* A member has its pid file until it has stopped, or was killed after the grace period. */}}
{{- $restore := `while [ -e /data/zookeeper_server.pid ] && [ $SECONDS -lt 60 ]; do sleep 1; done
corral restore --replace "$FILE" && exit
echo "The members stay stopped. Repeat the upgrade with restore.file."
exit 1` }}
{{- range until (int $.Values.replicas) }}
---
{{ include "corral.job" (merge (dict "name" (print "restore-" .) "hook" "post-upgrade" "weight" . "ordinal" . "script" $restore "onData" true "onBackups" true) $job) }}
{{- end }}
{{- end }}
