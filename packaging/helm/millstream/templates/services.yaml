{{- $name := include "millstream.name" . -}}
# Clients begin here, at any broker that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "millstream.labels" . | nindent 4 }}
spec:
  selector: {{- include "millstream.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka, appProtocol: tcp}
    - {name: admin, port: 9644, targetPort: admin, appProtocol: {{ include "millstream.scheme" . }}}
---
# Gives each pod its name. Brokers need these names to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-brokers
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "millstream.labels" . | nindent 4 }}
    millstream/service: brokers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "millstream.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka, appProtocol: tcp}
    - {name: brokers, port: 9192, targetPort: brokers, appProtocol: tcp}
    - {name: admin, port: 9644, targetPort: admin, appProtocol: {{ include "millstream.scheme" . }}}
{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- $isNodePort := eq $external.type "NodePort" }}
{{- range $broker := include "millstream.outside" . | fromYamlArray }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .pod }}-outside
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "millstream.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ $key }}: {{ $value | replace "{host}" $broker.host | replace "{pod}" $broker.pod | quote }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  externalTrafficPolicy: {{ $external.trafficPolicy | default (ternary "Cluster" "Local" (and $isNodePort (ne .host ""))) }}
  # A broker can lead partitions while it catches up with others.
  publishNotReadyAddresses: true
  {{- if not $isNodePort }}
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $external.loadBalancerClass }}
  loadBalancerClass: {{ . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "millstream.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ .pod }}
  ports:
    - name: outside
      port: {{ $external.port }}
      targetPort: outside
      {{- if $isNodePort }}
      nodePort: {{ .port }}
      {{- end }}
{{- end }}
{{- end }}
