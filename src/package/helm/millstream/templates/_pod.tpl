{{/* What the pods of the nodes and of the Job share. It meets the restricted Pod Security Standard. */}}

{{- define "millstream.pod" -}}
automountServiceAccountToken: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    {{- with .Values.seccomp.localhostProfile }}
    type: Localhost
    localhostProfile: {{ quote . }}
    {{- else }}
    type: RuntimeDefault
    {{- end }}
  {{- with .Values.podSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "millstream.container" -}}
image: {{ print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{- define "millstream.volumes" -}}
- name: config
  configMap:
    name: {{ include "millstream.name" . }}
{{- with .Values.tls.secretName }}
- name: tls
  secret:
    secretName: {{ quote . }}
    # 0440
    defaultMode: 288
    # The pod does not start if one is missing.
    items:
      - {key: tls.crt, path: tls.crt}
      - {key: tls.key, path: tls.key}
      - {key: ca.crt, path: ca.crt}
{{- end }}
{{- end }}

{{- define "millstream.volumeMounts" -}}
- {name: config, mountPath: /etc/millstream, readOnly: true}
{{- if .Values.tls.secretName }}
- {name: tls, mountPath: /etc/millstream-tls, readOnly: true}
{{- end }}
{{- end }}
