apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "corral.name" . }}
  labels: {{- include "corral.labels" . | nindent 4 }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ include "corral.name" . }}
  # A new ensemble waits for all its voters. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "corral.memberLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "corral.memberLabels" . | nindent 8 }}
      annotations:
        # A changed zoo.cfg starts a rollout.
        checksum/config: {{ include (print .Template.BasePath "/config.yaml") . | sha256sum | quote }}
    spec:
      {{- include "corral.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 15
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread | quote }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "corral.memberLabels" . | nindent 14 }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "corral.memberLabels" . | nindent 14 }}
      containers:
        - name: corral
          {{- include "corral.container" . | nindent 10 }}
          {{- $action := empty .Values.migrateFrom | ternary "serve" "migrate --from /conf/old.cfg" }}
          command: [sh, -c, "ZOO_MY_ID=$((${HOSTNAME##*-} + 1)) exec corral {{ $action }}"]
          ports:
            - { name: client, containerPort: 2181 }
            - { name: peer, containerPort: 2888 }
            - { name: metrics, containerPort: 7000 }
            - { name: admin, containerPort: 8080 }
          {{- /* The client port is closed while a member follows ZooKeeper. */}}
          {{- if not .Values.migrateFrom }}
          startupProbe:
            exec: { command: [corral, word, ruok] }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          # Passes without a leader too, which a restart would not bring back.
          livenessProbe:
            exec: { command: [corral, word, ruok] }
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          readinessProbe:
            exec: { command: [corral, health, --in-sync] }
            periodSeconds: 3
            timeoutSeconds: 5
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: config, mountPath: /conf }
            {{- range $index, $name := .Values.secrets }}
            - { name: secret-{{ $index }}, mountPath: {{ print "/secrets/" $name | quote }} }
            {{- end }}
      volumes:
        - { name: config, configMap: { name: {{ include "corral.name" . }} } }
        {{- range $index, $name := .Values.secrets }}
        - { name: secret-{{ $index }}, secret: { secretName: {{ quote $name }} } }
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: {{- include "corral.claim" .Values.storage | nindent 8 }}
