{{/* The administrator as whom the backup job logs in, unless `backup.authSecret` names another. */}}

{{- define "corral.hasBackupLogin" -}}
{{ if and .Values.backup.enabled (not .Values.backup.authSecret) }}true{{ end }}
{{- end -}}

{{/* `digest:backup:PASSWORD`. The password is drawn once, and then kept in a Secret. */}}
{{- define "corral.backupLogin" -}}
{{- /* All templates share the values, so they all get the first result. */ -}}
{{- if not (hasKey .Values.backup "login") -}}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (print (include "corral.name" .) "-backup-login") -}}
{{- $login := dig "data" "auth" "" $secret | b64dec | default (print "digest:backup:" (randAlphaNum 32)) -}}
{{- $_ := set .Values.backup "login" $login -}}
{{- end -}}
{{ .Values.backup.login }}
{{- end -}}

{{/* `digest:backup:HASH`. Helm has the hash only in hexadecimal, of which three digits are two of Base64. */}}
{{- define "corral.backupUser" -}}
{{- $hex := print (include "corral.backupLogin" . | trimPrefix "digest:" | sha1sum) "00" -}}
{{- $digits := splitList "" "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/" -}}
{{- $hash := "" -}}
{{- range untilStep 0 42 3 -}}
{{- $bits := print "0x" (substr . (add . 3 | int) $hex) | int -}}
{{- $hash = print $hash (index $digits (div $bits 64)) (index $digits (mod $bits 64)) -}}
{{- end -}}
digest:backup:{{ trunc 27 $hash }}=
{{- end -}}
