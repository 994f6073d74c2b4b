{{/* What values.schema.json cannot say. */}}

{{- define "millstream.checkValues" -}}
{{- $name := include "millstream.name" . }}
{{- $replicas := int .Values.replicas }}
{{- if not .Values.image.repository }}
  {{- fail "image.repository is required: there is no public image. Push the one of docs/containers.md to your registry" }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
  {{- fail (printf "the release's name gives %q, which must start with a letter and have at most 52 letters, digits and hyphens" $name) }}
{{- end }}
{{- if and .Values.racks.enabled (semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version) }}
  {{- fail (printf "racks.enabled needs Kubernetes 1.35, or 1.34 with PodTopologyLabelsAdmission: %s does not tell pods their zone" .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- if and .Values.sasl.secretName (not .Values.tls.secretName) }}
  {{- fail "sasl.secretName needs tls.secretName: the nodes authenticate to each other with the certificate" }}
{{- end }}
{{- if and .Values.sasl.secretName .Values.console.secretName }}
  {{- fail "console.secretName has no effect with sasl.secretName: users log in to the console with their own passwords" }}
{{- end }}
{{- with .Values.external }}
  {{- if .enabled }}
    {{- if not (or $.Values.sasl.secretName .allowAnonymous) }}
      {{- fail "external.enabled without sasl.secretName lets anyone read and delete data. If that is intended, set external.allowAnonymous" }}
    {{- end }}
    {{- if and (not .hosts) (eq .type "LoadBalancer") }}
      {{- fail "external.type=LoadBalancer needs external.hosts: the DNS name or static address of each node's load balancer" }}
    {{- end }}
    {{- if and (not .hosts) $.Values.tls.secretName }}
      {{- fail "external.enabled with TLS needs external.hosts, which the certificate must name" }}
    {{- end }}
    {{- range $key := list "hosts" "nodeAnnotations" }}
      {{- $count := len (get $.Values.external $key) }}
      {{- if and $count (ne $count $replicas) }}
        {{- fail (printf "external.%s needs one entry for each of the %d nodes, and has %d" $key $replicas $count) }}
      {{- end }}
    {{- end }}
    {{- if and (eq .type "LoadBalancer") (ne (len (uniq .hosts)) $replicas) }}
      {{- fail "external.hosts must differ from each other: all load balancers have the same port" }}
    {{- end }}
    {{- if and (eq .type "NodePort") .sourceRanges }}
      {{- fail "external.sourceRanges needs external.type=LoadBalancer: node ports are open to every address" }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "millstream.checkProperties" -}}
{{- /* Besides those that the chart writes: they would move data, or bypass checkChanges. */}}
{{- $reserved := list "broker.id" "log.dir" "metadata.log.dir" "controller.quorum.bootstrap.servers" "security.inter.broker.protocol" "authorizer.class.name" "millstream.metrics.ssl.enable" }}
{{- range include "millstream.chartProperties" (list . 0) | splitList "\n" }}
  {{- $reserved = append $reserved (splitList "=" . | first) }}
{{- end }}
{{- range $key, $value := .Values.properties }}
  {{- $text := toString $value }}
  {{- if has $key $reserved }}
    {{- fail (printf "properties: %s is set by the chart, or by another of its values" $key) }}
  {{- end }}
  {{- $isSecret := regexMatch "(password|passphrase|secret|token|(secret|access|account|keystore)\\.key|jaas\\.config|user\\.info|credentials\\.json|connection\\.string)$" $key }}
  {{- if and (or $isSecret (regexMatch "://[^/@,]*:[^/@,]*@" $text)) (not (contains "${" $text)) }}
    {{- fail (printf "properties: %s would put a secret in a ConfigMap. Write ${env:VARIABLE}, and set that from a Secret in extraEnv" $key) }}
  {{- end }}
  {{- if regexMatch "[^[:ascii:]]" $text }}
    {{- fail (printf "properties: %s is not ASCII, and the file is read as ISO-8859-1. Write ${env:VARIABLE}, and set that in extraEnv" $key) }}
  {{- end }}
{{- end }}
{{- $factor := get .Values.properties "default.replication.factor" | default 1 | int }}
{{- $minimum := get .Values.properties "min.insync.replicas" | default 1 | int }}
{{- if gt $factor (int .Values.replicas) }}
  {{- fail (printf "properties: default.replication.factor is %d, but there are only %d nodes" $factor (int .Values.replicas)) }}
{{- end }}
{{- if ge $minimum $factor }}
  {{- fail (printf "properties: min.insync.replicas (%d) must be below default.replication.factor (%d), or every restart stops producers" $minimum $factor) }}
{{- end }}
{{- if and (eq (get .Values.properties "millstream.io.backend" | toString) "io_uring") (not .Values.seccomp.localhostProfile) }}
  {{- fail "properties: millstream.io.backend=io_uring needs seccomp.localhostProfile, because RuntimeDefault forbids io_uring" }}
{{- end }}
{{- end }}

{{/* Compares the values with what is installed. `helm template` sees nothing installed. */}}
{{- define "millstream.checkChanges" -}}
{{- $name := include "millstream.name" . }}
{{- $replicas := toString .Values.replicas }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) }}
{{- $template := dict }}
{{- if $set }}{{ $template = first $set.spec.volumeClaimTemplates }}{{ end }}
{{- range list $template $claim }}
  {{- $voters := dig "metadata" "annotations" "millstream/voters" $replicas . }}
  {{- if ne $voters $replicas }}
    {{- fail (printf "replicas cannot change from %s to %s: the volumes data-%s-* hold a quorum of %s voters and their partitions" $voters $replicas $name $voters) }}
  {{- end }}
{{- end }}
{{- if $set }}
  {{- $installed := $set.metadata.annotations | default dict }}
  {{- if ne (get $installed "millstream/tls-subject") (include "millstream.subject" .) }}
    {{- fail "an upgrade cannot turn TLS on or off or change tls.subject: old and new nodes would refuse each other. If that is intended, uninstall and install again; the volumes are kept" }}
  {{- end }}
  {{- if and (get $installed "millstream/acls") (not (include "millstream.acls" .)) }}
    {{- fail "an upgrade cannot turn ACLs off: a node without an authorizer stops if the cluster has any. If that is intended, remove them, uninstall and install again; the volumes are kept" }}
  {{- end }}
  {{- $written := get $installed "millstream/storage" }}
  {{- if ne $written (include "millstream.storage" .) }}
    {{- fail (printf "storage cannot change from %q, because a StatefulSet's claims are immutable. To grow the volumes, expand each claim, run `kubectl delete statefulset %s --cascade=orphan`, and upgrade again" $written $name) }}
  {{- end }}
  {{- /* With parallel pod management, Kubernetes replaces the last pod even while an earlier one is down. */}}
  {{- $ready := dig "status" "readyReplicas" 0 $set | int }}
  {{- if and $ready (lt $ready (int $replicas)) (not .Values.rollout.force) }}
    {{- fail (printf "only %d of %s pods are ready, and an upgrade may stop another. Wait, roll back, or set rollout.force if this upgrade repairs them" $ready $replicas) }}
  {{- end }}
{{- end }}
{{- end }}
