{{- if .Values.prometheusRule.enabled -}}
{{- if not .Values.serviceMonitor.enabled -}}
{{- fail "the alerts of prometheusRule need metrics: set serviceMonitor.enabled=true" -}}
{{- end -}}
{{- $release := printf "job=\"%s-brokers\",namespace=\"%s\"" (include "millstream.name" .) .Release.Namespace -}}
{{- $alerts := .Files.Get "files/alerts.yaml" | replace "job=\"millstream\"" $release | fromYaml -}}
{{- $unknown := .Values.prometheusRule.disabledAlerts -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "millstream.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "millstream.labels" . | fromYaml) .Values.prometheusRule.labels | toYaml | nindent 4 }}
spec:
  groups:
    {{- range $alerts.groups }}
    {{- $rules := list }}
    {{- range .rules }}
    {{- $unknown = without $unknown .alert }}
    {{- if not (has .alert $.Values.prometheusRule.disabledAlerts) }}
    {{- $rules = append $rules . }}
    {{- end }}
    {{- end }}
    - name: {{ .name }}
      rules: {{- toYaml $rules | nindent 8 }}
    {{- end }}
{{- with $unknown }}
{{- fail (printf "prometheusRule.disabledAlerts has %s, but files/alerts.yaml of the chart has no such alert" (join ", " .)) }}
{{- end }}
{{- end }}
