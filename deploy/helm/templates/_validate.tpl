{{/* Rejects values that would be ignored, and steps that would stop the ensemble. */}}
{{- define "corral.validate" -}}
{{- include "corral.validateValues" . -}}
{{- with include "corral.running" . | fromJson -}}
{{- include "corral.validateStep" (dict "root" $ "running" .) -}}
{{- end -}}
{{- if and .Release.IsInstall .Values.restore.file -}}
{{- fail "a restore needs the members' volumes: install without `restore.file`, then upgrade with it" -}}
{{- end -}}
{{- end -}}

{{- define "corral.validateValues" -}}
{{- if not (hasKey .Values "rollout") -}}
{{- fail "--reuse-values drops the defaults of a newer chart: use --reset-then-reuse-values" -}}
{{- end -}}
{{- $foreign := list -}}
{{- range $path, $advice := .Files.Get "bitnami.yaml" | fromYaml -}}
{{- $owner := hasPrefix "auth." $path | ternary $.Values.auth $.Values -}}
{{- if hasKey $owner (trimPrefix "auth." $path) -}}
{{- $foreign = printf "`%s` is a value of Bitnami's chart: %s" $path $advice | append $foreign -}}
{{- end -}}
{{- end -}}
{{- if kindIs "map" .Values.image -}}
{{- $foreign = append $foreign "`image` is one text: use image=REGISTRY/NAME:TAG, `imagePullPolicy` and `imagePullSecrets`" -}}
{{- end -}}
{{- $keytab := include "corral.keytabSecret" . -}}
{{- if $foreign -}}
{{- fail (join "\n" $foreign) -}}
{{- else if kindIs "map" .Values.networkPolicy -}}
{{- fail "`networkPolicy` is true or false" -}}
{{- else if lt (int (include "corral.voters" .)) 1 -}}
{{- fail "`observers` must be less than `replicas`, which includes them" -}}
{{- else if regexMatch "(?m)^[ \\t]*(server\\.[0-9]+|dataDir|dynamicConfigFile)[ \\t=:]" .Values.config -}}
{{- fail "`config` must not set server lines, dataDir or dynamicConfigFile: use `replicas` and `storage`" -}}
{{- else if and .Values.auth.required (not .Values.auth.jaasSecret) (not $keytab) -}}
{{- fail "`auth.required` needs users: set `auth.jaasSecret` or `kerberos.keytabSecret`" -}}
{{- else if and (not $keytab) (.Values.kerberos | default dict | values | compact) -}}
{{- fail "the values below `kerberos` need `kerberos.keytabSecret`" -}}
{{- else if and $keytab (not .Values.kerberos.realm) -}}
{{- fail "`kerberos.keytabSecret` needs `kerberos.realm`" -}}
{{- else if and $keytab (contains "{ordinal}" (include "corral.principal" .)) (semverCompare "<1.28-0" .Capabilities.KubeVersion.Version) -}}
{{- fail "a principal for each member needs Kubernetes 1.28: set a shared `kerberos.principal`" -}}
{{- else if and (not .Values.storage.persistent) (or .Values.restore.file (lt (int (include "corral.voters" .)) 3)) -}}
{{- fail "without `storage.persistent`, a restore or a rollout of fewer than three voters loses all data" -}}
{{- else if and (not .Values.restore.file) .Values.restore.claim -}}
{{- fail "`restore.claim` needs `restore.file`. To end a restore, use --set restore.file=,restore.claim=" -}}
{{- else if and (include "corral.hasBackupLogin" .) (regexMatch "(?mi)^[ \\t]*(zookeeper\\.)?DigestAuthenticationProvider\\.(digestAlg[ \\t=:]+SHA(3|-[2-5])|enabled[ \\t=:]+false)" .Values.config) -}}
{{- fail "the generated login for backups needs the scheme `digest` with SHA1: name an administrator in `config`, and set `backup.authSecret`" -}}
{{- end -}}
{{- range .Values.env -}}
{{- if and (or $keytab $.Values.auth.superDigestSecret) (eq .name "JAVA_TOOL_OPTIONS") -}}
{{- fail "JAVA_TOOL_OPTIONS in `env` would replace the principal or the super user: use JVMFLAGS" -}}
{{- end -}}
{{- end -}}
{{- range $key, $_ := .Values.podLabels -}}
{{- if hasKey (include "corral.memberLabels" $ | fromYaml) $key -}}
{{- fail (printf "`podLabels` must not set %s, by which the Services find the members" $key) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "corral.validateStep" -}}
{{- $values := .root.Values -}}
{{- $voters := int (include "corral.voters" .root) -}}
{{- $before := dig "metadata" "annotations" "corral/voters" "" .running | atoi -}}
{{- if and (lt $voters 2) (gt $before 1) -}}
{{- fail (printf "an ensemble of %d voters cannot become one of a single voter: restore a backup into a new release" $before) -}}
{{- else if and $before (le (mul $values.replicas 2) $before) -}}
{{- fail (printf "%d members are not a majority of the present %d voters: go by way of replicas=%d" (int $values.replicas) $before (add1 (div $before 2))) -}}
{{- end -}}
{{- $claims := dict -}}
{{- range .running.spec.volumeClaimTemplates -}}
{{- $_ := set $claims .metadata.name (.spec.storageClassName | default "") -}}
{{- end -}}
{{- $volumes := $values.storage.persistent | ternary (include "corral.dataVolumes" .root | fromJsonArray) list -}}
{{- if ne (keys $claims | sortAlpha | join ",") (join "," $volumes) -}}
{{- fail "`storage.persistent` and the use of `storage.logSize` cannot change: restore a backup into a new release" -}}
{{- end -}}
{{- $storage := dig "metadata" "annotations" "corral/storage" "" .running -}}
{{- if and $claims $storage (ne $storage (toJson $values.storage)) -}}
{{- fail "Kubernetes cannot change the `storage` of a StatefulSet: see \"Larger volumes\" in docs/deploy/kubernetes.md" -}}
{{- end -}}
{{- end -}}
