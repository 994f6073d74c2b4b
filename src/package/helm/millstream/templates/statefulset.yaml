{{- include "millstream.checkValues" . }}
{{- include "millstream.checkProperties" . }}
{{- include "millstream.checkChanges" . }}
{{- $name := include "millstream.name" . }}
{{- $scheme := .Values.tls.secretName | empty | ternary "HTTP" "HTTPS" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "millstream.labels" . | nindent 4 }}
  # The next upgrade is compared with these.
  annotations:
    millstream/tls-subject: {{ include "millstream.subject" . | quote }}
    millstream/acls: {{ include "millstream.acls" . | quote }}
    millstream/storage: {{ include "millstream.storage" . | quote }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # The first pod cannot become ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "millstream.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "millstream.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # Makes a change of the configuration replace the pods.
        checksum/config: {{ include "millstream.files" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "millstream.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.rollout.checkSeconds .Values.rollout.shutdownSeconds }}
      {{- if .Values.oneNodePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "millstream.selector" . | nindent 18 }}
      {{- end }}
      {{- if .Values.racks.enabled }}
      # Also keeps the pods off machines without a zone.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- include "millstream.selector" . | nindent 14 }}
      {{- end }}
      containers:
        - name: millstream
          {{- include "millstream.container" . | nindent 10 }}
          command: [sh, /etc/millstream/start.sh]
          env:
            - name: NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: MILLSTREAM_BOOTSTRAP_SERVER
              value: {{ $name }}-$(NODE_ID).{{ include "millstream.domain" . }}:9094
            - name: MILLSTREAM_COMMAND_CONFIG
              value: /etc/millstream/client.properties
            {{- if .Values.racks.enabled }}
            - name: RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            {{- if and .Values.external.enabled (not .Values.external.hosts) }}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            {{- end }}
            {{- with .Values.console.secretName }}
            - name: CONSOLE_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}
            {{- end }}
            {{- with .Values.metrics.secretName }}
            - name: METRICS_USERNAME
              valueFrom: {secretKeyRef: {name: {{ quote . }}, key: username}}
            - name: METRICS_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: internal, containerPort: 9094}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9095}
            {{- end }}
            - {name: http, containerPort: 9644}
            {{- if (.Values.schemaRegistry).enabled }}
            - {name: registry, containerPort: 8081}
            {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          startupProbe:
            exec:
              command: [sh, /etc/millstream/in-sync.sh]
            periodSeconds: 5
            timeoutSeconds: 30
            failureThreshold: {{ div .Values.rollout.startupSeconds 5 }}
          livenessProbe:
            httpGet: {path: /live, port: http, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            # Covers what the startup probe cannot: another node has failed, or a reassignment is running.
            preStop:
              exec:
                command:
                  - timeout
                  - {{ int .Values.rollout.checkSeconds | quote }}
                  - sh
                  - -c
                  - until millstream cluster check --stop "$NODE_ID"; do sleep 1; done
          volumeMounts:
            {{- include "millstream.volumeMounts" . | nindent 12 }}
            - {name: data, mountPath: /var/lib/millstream}
            {{- if .Values.tls.secretName }}
            - {name: keystore, mountPath: /run/millstream}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- include "millstream.volumes" . | nindent 8 }}
        {{- if .Values.tls.secretName }}
        - name: keystore
          emptyDir: {medium: Memory, sizeLimit: 4Mi}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        # Immutable, so the API server too refuses another number. The claims keep it after the release is uninstalled.
        annotations:
          millstream/voters: {{ quote .Values.replicas }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
