{{- if and .Values.security.enabled (not .Values.security.existingSecret) -}}
{{- $name := include "millstream.name" . -}}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace $name).data -}}
{{- if and (not $kept) (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name)) -}}
{{- fail (printf "the volumes of %s exist, but their Secret does not, and brokers refuse a new one. Restore the Secret, name it in security.existingSecret, or delete the volumes with their records" $name) -}}
{{- end -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "millstream.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and brokers can't use them without this secret.
    helm.sh/resource-policy: keep
# `helm template` can't look the Secret up, and makes new values each time. Kubernetes then refuses to replace these.
immutable: true
type: Opaque
data:
  {{- if $kept }}
  {{- toYaml $kept | nindent 2 }}
  {{- else }}
  {{- range .Values.security.clusterSecretKeys }}
  {{ . }}: {{ randAlphaNum 48 | b64enc }}
  {{- end }}
  admin-password: {{ randAlphaNum 24 | b64enc }}
  {{- end }}
{{- end }}
