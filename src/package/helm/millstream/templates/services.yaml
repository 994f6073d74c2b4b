{{- $name := include "millstream.name" . -}}
# Gives each pod a DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "millstream.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # No pod is ready before the voters have found each other.
  publishNotReadyAddresses: true
  selector: {{- include "millstream.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: controller, port: 9093}
    - {name: internal, port: 9094}
    - {name: http, port: 9644}
---
# The bootstrap address within Kubernetes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "millstream.labels" . | nindent 4 }}
spec:
  selector: {{- include "millstream.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    {{- if (.Values.schemaRegistry).enabled }}
    - {name: registry, port: 8081}
    {{- end }}
