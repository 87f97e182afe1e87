{{/* The name of the StatefulSet. It is short enough for the suffixes of pods, revisions and Services. */}}
{{- define "millstream.name" -}}
{{- $name := ternary .Release.Name (printf "%s-millstream" .Release.Name) (contains "millstream" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{- define "millstream.selector" -}}
app.kubernetes.io/name: millstream
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "millstream.labels" -}}
{{ include "millstream.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The host with which clients in Kubernetes begin. */}}
{{- define "millstream.bootstrapHost" -}}
{{ include "millstream.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The domain below which each pod has its name. */}}
{{- define "millstream.podDomain" -}}
{{ include "millstream.name" . }}-brokers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Always the first three pods, however many there are: other seeds could form another cluster. */}}
{{- define "millstream.seeds" -}}
{{- range $index := until 3 -}}
{{ if $index }},{{ end }}{{ include "millstream.name" $ }}-{{ $index }}.{{ include "millstream.podDomain" $ }}:9192
{{- end -}}
{{- end }}

{{- define "millstream.protocol" -}}
{{ ternary "SASL_SSL" "PLAINTEXT" .Values.security.enabled }}
{{- end }}

{{- define "millstream.scheme" -}}
{{ ternary "https" "http" .Values.security.enabled }}
{{- end }}

{{- define "millstream.secret" -}}
{{ .Values.security.existingSecret | default (include "millstream.name" .) }}
{{- end }}

{{- define "millstream.prometheusSecret" -}}
{{ .Values.serviceMonitor.secret | default (printf "%s-prometheus" (include "millstream.name" .)) }}
{{- end }}

{{- define "millstream.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "millstream.name" .) "default" .Values.serviceAccount.create) }}
{{- end }}

{{/* Not empty if brokers advertise the IP addresses of their nodes. */}}
{{- define "millstream.advertisesNodes" -}}
{{- with .Values.external }}{{ if and .enabled (not .hosts) (not .domain) }}true{{ end }}{{ end -}}
{{- end }}

{{/* A YAML list with the pod, the host and the port of each broker for clients outside. The host may be empty. */}}
{{- define "millstream.outside" -}}
{{- $external := .Values.external -}}
{{- range $index := until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "millstream.name" $) $index }}
- pod: {{ $pod }}
  {{- if $external.hosts }}
  {{- if ge $index (len $external.hosts) }}
  {{- fail (printf "external.hosts has %d hosts: name one for each of the %v replicas" (len $external.hosts) $.Values.replicas) }}
  {{- end }}
  host: {{ index $external.hosts $index | quote }}
  {{- else if $external.domain }}
  host: {{ $pod }}.{{ $external.domain }}
  {{- else if eq $external.type "NodePort" }}
  host: ""
  {{- else }}
  {{- fail "a broker must know the name of its load balancer: set external.domain or external.hosts" }}
  {{- end }}
  port: {{ ternary (add $external.firstNodePort $index) $external.port (eq $external.type "NodePort") | quote }}
{{- end }}
{{- end }}

{{/* A value of server.properties. toJson writes a large number without an exponent. */}}
{{- define "millstream.property" -}}
{{- if kindIs "slice" . -}}
{{ join "," . | replace "\\" "\\\\" }}
{{- else if kindIs "string" . -}}
{{ . | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- else -}}
{{ toJson . }}
{{- end -}}
{{- end }}

{{/* The Secrets for buckets and plugins, by their directories below /etc/millstream. */}}
{{- define "millstream.optionalSecrets" -}}
{{- range $volume, $secret := dict "s3-ca" .Values.s3.caSecret "plugin-ca" .Values.plugins.caSecret "plugin-secrets" .Values.plugins.existingSecret }}
{{- if $secret }}
{{ $volume }}: {{ quote $secret }}
{{- end }}
{{- end }}
{{- end }}

{{/* Refuses values about buckets that would have no effect. */}}
{{- define "millstream.checkBuckets" -}}
{{- if and .backup.interval (not .backup.url) (not (get .config "backup.url")) -}}
{{- fail "backup.interval needs backup.url" -}}
{{- end -}}
{{- if and .aws.existingSecret (not (has .aws.credentials (list "" "environment"))) -}}
{{- fail "set either aws.existingSecret or aws.credentials" -}}
{{- end -}}
{{- if and .aws.roleArn (ne .aws.credentials "web-identity") -}}
{{- fail "aws.roleArn needs aws.credentials=web-identity" -}}
{{- end -}}
{{- end }}

{{/* The configuration that all brokers share. It does not depend on their number, so scaling restarts none. */}}
{{- define "millstream.properties" -}}
{{- $name := include "millstream.name" . -}}
{{- $host := include "millstream.bootstrapHost" . -}}
{{- $protocol := include "millstream.protocol" . -}}
{{- $names := concat (list $name (printf "%s.%s" $name .Release.Namespace) $host (printf "%s.%s" $host .Values.clusterDomain)) .Values.security.extraNames -}}
{{- $own := dict
  "cluster.seeds" (include "millstream.seeds" .)
  "data.dir" "/var/lib/millstream/data"
  "listeners" "INSIDE://0.0.0.0:9092"
  "listener.security.protocol.map" (printf "INSIDE:%s" $protocol)
  "inter.broker.listener" "0.0.0.0:9192"
  "admin.listener" "0.0.0.0:9644"
-}}
{{- if .Values.security.enabled -}}
{{- $_ := set $own "admin.password.file" "/etc/millstream/secrets/admin-password" -}}
{{- $_ := set $own "ssl.certificate.extra.names" $names -}}
{{- else -}}
{{- $_ := set $own "insecure.listeners" true -}}
{{- end -}}
{{- if .Values.external.enabled -}}
{{- $_ := set $own "listeners" "INSIDE://0.0.0.0:9092,OUTSIDE://0.0.0.0:9094" -}}
{{- $_ := set $own "listener.security.protocol.map" (printf "INSIDE:%s,OUTSIDE:%s" $protocol $protocol) -}}
{{- $_ := set $own "config.providers.outside.class" "org.apache.kafka.common.config.provider.FileConfigProvider" -}}
{{- end -}}
{{- include "millstream.checkBuckets" .Values -}}
{{- range $key, $value := dict
  "backup.url" .Values.backup.url
  "backup.interval.ms" .Values.backup.interval
  "backup.retention.ms" .Values.backup.retention
  "remote.log.storage.url" .Values.tieredStorage.url
  "s3.region" .Values.s3.region
  "s3.endpoint" .Values.s3.endpoint
  "s3.sse.kms.key.id" .Values.s3.kmsKeyId
  "s3.ca.file" (and .Values.s3.caSecret "/etc/millstream/s3-ca/ca.crt")
  "aws.credentials" .Values.aws.credentials
  "plugin.secrets.dir" (and .Values.plugins.existingSecret "/etc/millstream/plugin-secrets")
  "plugin.http.private.networks" .Values.plugins.privateNetworks
  "plugin.http.ca.file" (and .Values.plugins.caSecret "/etc/millstream/plugin-ca/ca.crt")
  "plugin.files.dirs" .Values.plugins.readDirs
  "plugin.write.dirs" .Values.plugins.writeDirs
  "plugin.s3.urls" .Values.plugins.s3Urls
-}}
{{- if or $value (eq (toString $value) "0") -}}
{{- $_ := set $own $key $value -}}
{{- end -}}
{{- end -}}
{{- range concat (keys $own) (list "node.id" "broker.id" "advertised.listeners" "cluster.join" "cluster.secret.file") -}}
{{- if hasKey $.Values.config . -}}
{{- fail (printf "the chart sets %s itself: remove it from config, and see values.yaml" .) -}}
{{- end -}}
{{- end -}}
{{- if .Values.external.enabled -}}
{{- $providers := include "millstream.property" (get .Values.config "config.providers") -}}
{{- $_ := set $own "config.providers" (compact (list "outside" $providers)) -}}
{{- end -}}
{{- range $key, $value := merge $own .Values.config -}}
{{- if not (kindIs "invalid" $value) -}}
{{ $key }}={{ include "millstream.property" $value }}
{{ end -}}
{{- end -}}
{{- end }}
