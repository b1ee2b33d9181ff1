{{- $values := .Values -}}
{{- $ports := include "corral.ports" . | fromJson -}}
{{- $clientPort := $ports.secure | default $ports.client -}}
{{- $waits := and .Values.rollout.waitForVoters (empty .Values.migrateFrom) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "corral.name" . }}
  labels: {{- include "corral.labels" . | nindent 4 }}
  # The next upgrade compares its values with these.
  annotations:
    corral/voters: {{ include "corral.voters" . | quote }}
    corral/storage: {{ toJson .Values.storage | quote }}
spec:
  replicas: {{ empty .Values.restore.file | ternary (int .Values.replicas) 0 }}
  serviceName: {{ include "corral.name" . }}
  # A new ensemble waits for all its voters. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "corral.memberLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{ merge (include "corral.memberLabels" . | fromYaml) .Values.podLabels | toJson }}
      annotations: {{ merge (include "corral.annotations" . | fromYaml) .Values.podAnnotations | toJson }}
    spec:
      {{- include "corral.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ $waits | ternary 600 30 }}
      {{- $affinity := deepCopy .Values.affinity }}
      {{- if eq .Values.spread "OnePerNode" }}
      {{- $key := "requiredDuringSchedulingIgnoredDuringExecution" }}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "corral.memberLabels" . | fromYaml)) }}
      {{- $affinity = mergeOverwrite $affinity (dict "podAntiAffinity" (dict $key (append (dig "podAntiAffinity" $key list $affinity) $term))) }}
      {{- end }}
      affinity: {{ toJson $affinity }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ eq .Values.spread "DoNotSchedule" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "corral.memberLabels" . | nindent 14 }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "corral.memberLabels" . | nindent 14 }}
      initContainers: {{ toJson .Values.initContainers }}
      containers:
        - name: corral
          {{- include "corral.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          {{- $action := empty .Values.migrateFrom | ternary "serve" "migrate --from /conf/old.cfg" }}
          {{- $start := print "rm -f /data/leaving /data/was-ready; ZOO_MY_ID=$((${HOSTNAME##*-} + 1)) exec corral " $action }}
          command: [sh, -c, {{ print (include "corral.requireLoginModule" .) $start | toJson }}]
          env: {{- include "corral.env" . | nindent 12 }}
          ports:
            {{- range $name, $port := $ports }}
            - { name: {{ $name }}, containerPort: {{ $port }} }
            {{- end }}
          lifecycle:
            # The member keeps its vote while another voter is down. That is useless if it does not
            # serve, or if all members end, as in a restore: then the Service has no pod left.
            #
            # It then serves until its own Service refuses connections. A Service without a ready
            # pod uses a terminating one as long as that passes its probe, even after its network is
            # gone, and a connection attempt then hangs. The shared Service drops the pod no later.
            # nc exits with 1 if it is refused. kube-proxy on other nodes may be a second behind.
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - |
                    touch /data/leaving
                    {{- if $waits }}
                    failures=0
                    until corral health --in-sync=all || [ $failures -ge 5 ]; do
                      failures=$((failures + 1))
                      if corral health && corral health {{ include "corral.name" . }}-client:{{ $clientPort }}; then
                        failures=0
                      fi
                      sleep 2
                    done
                    {{- end }}
                    service={{ include "corral.name" . }}-client-${HOSTNAME##*-}
                    deadline=$((SECONDS + 15))
                    status=0
                    until [ $status = 1 ] || [ $SECONDS -ge $deadline ]; do
                      timeout 1 /bin/nc -z "$service" {{ $clientPort }}
                      status=$?
                      sleep 1
                    done
          {{- /* The client port is closed while a member follows ZooKeeper. */}}
          {{- if not .Values.migrateFrom }}
          startupProbe:
            exec: { command: [corral, word, srvr] }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: {{ div .Values.probes.startupSeconds 2 }}
          # Passes without a leader too, which a restart would not bring back.
          livenessProbe:
            exec: { command: [corral, word, srvr] }
            timeoutSeconds: 5
            failureThreshold: {{ div .Values.probes.livenessSeconds 10 }}
          {{- end }}
          # A rollout continues when the pod is ready. So a new revision first waits for all voters.
          # Later only its own state counts, and the failure of one member leaves the others ready.
          # A pod leaves the Services only if it finds a leader, or if its network is gone.
          # Otherwise they would refuse all clients while a new leader already counts timeouts.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - |
                  [ ! -e /data/leaving ] || exit
                  {{- if .Values.rollout.waitForVoters }}
                  if [ "$(cat /data/ready-revision 2>/dev/null)" != "$REVISION" ]; then
                    corral health --in-sync=all || exit
                    echo "$REVISION" >/data/ready-revision
                  fi
                  {{- end }}
                  if corral health --in-sync=own; then
                    [ -e /data/was-ready ] || touch /data/was-ready
                    exit 0
                  fi
                  [ -e /data/was-ready ] || exit
                  metrics=$(
                    for pod in $(nslookup {{ include "corral.domain" . }} | awk '$1 == "Name:" { getline; print $2 }'); do
                      printf 'GET /metrics HTTP/1.0\r\n\r\n' | nc -w 2 "$pod" {{ $ports.metrics }}
                    done
                  )
                  # Only a leader has this metric.
                  if printf %s "$metrics" | grep -q '^synced_followers '; then
                    rm /data/was-ready
                    exit 1
                  fi
                  [ -n "$metrics" ]
            periodSeconds: 2
            timeoutSeconds: 15
          volumeMounts: {{- include "corral.mounts" . | nindent 12 }}
      volumes:
        {{- include "corral.volumes" . | nindent 8 }}
              - configMap: { name: {{ include "corral.name" . }}-members }
  {{- if .Values.storage.persistent }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: {{- include "corral.claim" .Values.storage | nindent 8 }}
    {{- with .Values.storage.logSize }}
    - metadata: { name: log }
      spec: {{- include "corral.claim" (dict "size" . "className" $values.storage.className) | nindent 8 }}
    {{- end }}
  {{- else }}
        {{- range include "corral.dataVolumes" . | fromJsonArray }}
        - { name: {{ . }}, emptyDir: {} }
        {{- end }}
  {{- end }}
