{{/* The properties files. */}}

{{- define "millstream.providers" -}}
config.providers=env,file,directory
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.directory.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
{{- end }}

{{/* The properties that the chart sets and `properties` may not. Takes a list of the context and the node's id. */}}
{{- define "millstream.chartProperties" -}}
{{- $id := last . }}
{{- with first . }}
{{- $name := include "millstream.name" . }}
{{- $domain := include "millstream.domain" . }}
{{- $host := printf "%s-%d.%s" $name $id $domain }}
{{- $voters := list }}
{{- range until (int .Values.replicas) }}
  {{- $voters = append $voters (printf "%d@%s-%d.%s:9093" . $name . $domain) }}
{{- end }}
{{- $internal := .Values.tls.secretName | empty | ternary "PLAINTEXT" "SSL" }}
{{- $client := .Values.sasl.secretName | empty | ternary $internal "SASL_SSL" }}
{{- $external := "" }}
{{- with .Values.external }}
  {{- if .enabled }}
    {{- $address := "${env:HOST_IP}" }}
    {{- if .hosts }}{{ $address = index .hosts $id }}{{ end }}
    {{- /* The brackets are for IPv6, and do no harm around IPv4. */}}
    {{- if contains ":" $address }}{{ $address = printf "[%s]" $address }}{{ end }}
    {{- $port := eq .type "NodePort" | ternary (add .nodePort 1 $id) (int .port) }}
    {{- $external = printf ",EXTERNAL://%s:%d" $address $port }}
  {{- end }}
{{- end -}}
{{ include "millstream.providers" . }}
node.id={{ $id }}
process.roles=broker,controller
controller.quorum.voters={{ join "," $voters }}
# Below the volume's root, which holds lost+found.
log.dirs=/var/lib/millstream/data
listeners=CLIENT://:9092,CONTROLLER://:9093,INTERNAL://:9094{{ if $external }},EXTERNAL://:9095{{ end }}
advertised.listeners=CLIENT://{{ $host }}:9092,INTERNAL://{{ $host }}:9094{{ $external }}
listener.security.protocol.map=CLIENT:{{ $client }},CONTROLLER:{{ $internal }},INTERNAL:{{ $internal }}
  {{- if $external }},EXTERNAL:{{ $client }}{{ end }}
controller.listener.names=CONTROLLER
inter.broker.listener.name=INTERNAL
millstream.metrics.listener=:9644
millstream.console.listener.name=CLIENT
millstream.console.mode={{ .Values.console.mode }}
{{- if (.Values.schemaRegistry).enabled }}
millstream.schema.registry.listener=:8081
millstream.schema.registry.security.listener.name=CLIENT
{{- end }}
{{- if .Values.racks.enabled }}
broker.rack=${env:RACK}
{{- end }}
{{- if .Values.console.secretName }}
millstream.console.password=${env:CONSOLE_PASSWORD}
{{- end }}
{{- if .Values.metrics.secretName }}
millstream.metrics.username=${env:METRICS_USERNAME}
millstream.metrics.password=${env:METRICS_PASSWORD}
{{- end }}
{{- with include "millstream.subject" . }}
ssl.keystore.type=PEM
ssl.keystore.location=/run/millstream/keystore.pem
ssl.truststore.type=PEM
ssl.truststore.location=/etc/millstream-tls/ca.crt
millstream.metrics.ssl.enable=true
# Other certificates of the same authority match no rule, and are refused.
{{- $rule := printf "RULE:(%s)/$1/" (regexQuoteMeta .) | replace "\\" "\\\\" }}
{{- range list "controller" "internal" }}
listener.name.{{ . }}.ssl.client.auth=required
listener.name.{{ . }}.ssl.principal.mapping.rules={{ $rule }}
{{- end }}
{{- end }}
{{- if include "millstream.acls" . }}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{{ include "millstream.subject" . }}{{ range .Values.sasl.superUsers }};User:{{ . }}{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{/* `properties`, and the defaults that it may override. */}}
{{- define "millstream.userProperties" -}}
{{- $defaults := dict }}
{{- if .Values.sasl.secretName }}
  {{- $_ := set $defaults "sasl.enabled.mechanisms" "SCRAM-SHA-256,SCRAM-SHA-512" }}
{{- end }}
{{- range $key, $value := mergeOverwrite $defaults .Values.properties }}
{{- if kindIs "string" $value }}
{{ $key }}={{ $value | trim | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- else if not (kindIs "invalid" $value) }}
{{- /* Helm reads numbers as floats, and would print 1048576 as 1.048576e+06. */}}
{{ $key }}={{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* For the command line in a pod, which acts as a node. */}}
{{- define "millstream.clientProperties" -}}
{{- if .Values.tls.secretName -}}
{{ include "millstream.providers" . }}
security.protocol=SSL
ssl.keystore.type=PEM
ssl.keystore.key=${directory:/etc/millstream-tls:tls.key}
ssl.keystore.certificate.chain=${directory:/etc/millstream-tls:tls.crt}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/millstream-tls/ca.crt
{{- else -}}
security.protocol=PLAINTEXT
{{- end }}
{{- end }}

{{- define "millstream.files" -}}
{{- range $id := until (int .Values.replicas) }}
node-{{ $id }}.properties: |
  {{- include "millstream.chartProperties" (list $ $id) | nindent 2 }}
  {{- include "millstream.userProperties" $ | trim | nindent 2 }}
{{- end }}
client.properties: |
  {{- include "millstream.clientProperties" . | nindent 2 }}
{{ (.Files.Glob "scripts/*").AsConfig }}
{{- end }}
