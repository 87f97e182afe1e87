{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "millstream.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "millstream.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "millstream.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "millstream.selector" . | nindent 14 }}
    {{- /* A rule with an empty list would let everyone in. */}}
    {{- with .Values.networkPolicy.clients }}
    - ports: [{port: 9092}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- with .Values.networkPolicy.admin }}
    - ports: [{port: 9644}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- if .Values.external.enabled }}
    - ports: [{port: 9094}]
    {{- end }}
{{- end }}
