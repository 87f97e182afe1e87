{{- if .Values.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "millstream.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "millstream.labels" . | fromYaml) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  # This Service also has the brokers that are not ready. Its name becomes the label `job`.
  selector:
    matchLabels:
      {{- include "millstream.selector" . | nindent 6 }}
      millstream/service: brokers
  endpoints:
    - port: admin
      path: /metrics
      scheme: {{ include "millstream.scheme" . }}
      interval: {{ .Values.serviceMonitor.interval }}
      relabelings:
        # A pod keeps its name, but not its address. Without this, no alert could count its restarts.
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
      {{- if .Values.security.enabled }}
      {{- $secret := include "millstream.prometheusSecret" . }}
      basicAuth:
        username: {name: {{ $secret }}, key: username}
        password: {name: {{ $secret }}, key: password}
      tlsConfig:
        serverName: {{ include "millstream.bootstrapHost" . }}
        ca:
          secret: {name: {{ $secret }}, key: ca.crt}
      {{- end }}
{{- end }}
