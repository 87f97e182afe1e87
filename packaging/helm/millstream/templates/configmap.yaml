{{- $name := include "millstream.name" . -}}
{{- $identity := printf "security.enabled=%v, clusterDomain=%s" .Values.security.enabled .Values.clusterDomain -}}
{{- with dig "metadata" "annotations" "millstream/installed-with" "" (lookup "v1" "ConfigMap" .Release.Namespace $name) -}}
{{- if ne . $identity -}}
{{- fail (printf "the cluster was installed with %s. Keep these values: a restarted broker would not reach the others" .) -}}
{{- end -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "millstream.labels" . | nindent 4 }}
  annotations:
    millstream/installed-with: {{ $identity | quote }}
data:
  server.properties: | {{- include "millstream.properties" . | trim | nindent 4 }}
  {{- if .Values.external.enabled }}
  outside.properties: |
    {{- range include "millstream.outside" . | fromYamlArray }}
    {{ .pod }}={{ .host }}:{{ .port }}
    {{- end }}
  {{- end }}
