{{/* Kerberos for clients. `(.Values.kerberos)` also works with the values of an older release. */}}

{{- define "corral.keytabSecret" -}}
{{ (.Values.kerberos).keytabSecret | default "" }}
{{- end -}}

{{/* The full principal, with `{ordinal}` for the pod's number. Clients ask for the name that they dial. */}}
{{- define "corral.principal" -}}
{{- $host := printf "%s-client-{ordinal}.%s.svc.%s" (include "corral.name" .) .Release.Namespace .Values.clusterDomain -}}
{{ .Values.kerberos.principal | default (print "zookeeper/" $host) }}@{{ .Values.kerberos.realm }}
{{- end -}}

{{/* The principals of all members, each once, separated by blanks. */}}
{{- define "corral.principals" -}}
{{- $principals := list -}}
{{- range until (int .Values.replicas) -}}
{{- $principals = include "corral.principal" $ | replace "{ordinal}" (toString .) | append $principals -}}
{{- end -}}
{{ uniq $principals | join " " }}
{{- end -}}

{{- define "corral.loginModule" -}}
com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="/kerberos/keytab" principal="${principal}";
{{- end -}}

{{- define "corral.krb5Conf" -}}
{{ .Values.kerberos.krb5Conf | default (printf "[libdefaults]\ndefault_realm = %s\n" .Values.kerberos.realm) }}
{{- end -}}

{{- define "corral.kerberosKeys" -}}
java.security.krb5.conf=/conf/krb5.conf
{{- range $key := list "removeHostFromPrincipal" "removeRealmFromPrincipal" }}
{{- if get $.Values.kerberos $key }}
kerberos.{{ $key }}=true
{{- end }}
{{- end }}
{{- with .Values.kerberos.rules }}
security.auth_to_local={{ join " " . | replace "\\" "\\\\" }}
{{- end }}
{{- end -}}

{{/*
A member reads one JAAS file, and Helm cannot read the one in `auth.jaasSecret`. These commands end a
script if that file would leave Kerberos off.
*/}}
{{- define "corral.requireLoginModule" -}}
{{- if and (include "corral.keytabSecret" .) .Values.auth.jaasSecret -}}
grep -q Krb5LoginModule /auth/jaas.conf || { echo 'the section Server in auth.jaasSecret lacks: {{ include "corral.loginModule" . }}'; exit 2; }
{{ end -}}
{{- end -}}

{{/* Commands that check the configuration. They end the script if a member would not start. */}}
{{- define "corral.check" -}}
{{- include "corral.requireLoginModule" . -}}
{{- if include "corral.keytabSecret" . -}}
for principal in {{ include "corral.principals" . }}; do
    checked=$(CORRAL_LOG=info JVMFLAGS="$JVMFLAGS -Dprincipal=$principal" corral serve --check 2>&1) || { echo "$checked"; exit 2; }
    echo "$checked"
    # With passwords in the JAAS file, a member would start without its key, and only warn.
    case $checked in *'only clients with a password'*) exit 2 ;; esac
done
{{- else -}}
corral serve --check || exit
{{- end -}}
{{- end -}}
