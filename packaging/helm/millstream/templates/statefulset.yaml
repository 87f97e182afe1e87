{{- $name := include "millstream.name" . -}}
{{- $scheme := include "millstream.scheme" . -}}
{{- $selector := dict "matchLabels" (include "millstream.selector" . | fromYaml) -}}
{{- $secrets := include "millstream.optionalSecrets" . | fromYaml -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "millstream.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-brokers
  # No broker becomes ready alone. Updates still replace one pod after the other.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector: {{- toYaml $selector | nindent 4 }}
  template:
    metadata:
      labels: {{- merge (include "millstream.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # Brokers read their configuration when they start, so a change has to replace the pods.
        checksum/config: {{ list (include "millstream.properties" .) (pick .Values.external "type" "hosts" "domain" "firstNodePort" "port") | toJson | sha256sum }}
        {{- with .Values.serviceAccount.annotations }}
        # EKS gives a pod the role of its account when the pod is created.
        checksum/account: {{ toJson . | sha256sum }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "millstream.serviceAccount" . }}
      automountServiceAccountToken: false
      # The variables of Services would begin with MILLSTREAM_, as the broker's own do.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not .Values.affinity.podAntiAffinity }}
        {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
        podAntiAffinity:
          {{- if eq .Values.podAntiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 12 }}
          {{- end }}
        {{- end }}
      {{- $zones := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" $selector }}
      topologySpreadConstraints: {{- .Values.topologySpreadConstraints | default (list $zones) | toYaml | nindent 8 }}
      containers:
        - name: millstream
          {{- with .Values.image }}
          image: "{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}"
          imagePullPolicy: {{ .pullPolicy }}
          {{- end }}
          args: [up, --config, /etc/millstream/config/server.properties, --node-id, $(POD_NAME)]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- $advertised := printf "INSIDE://$(POD_NAME).%s:9092" (include "millstream.podDomain" .) }}
            {{- if .Values.external.enabled }}
            {{- $node := "" }}
            {{- if include "millstream.advertisesNodes" . }}
            {{- $node = "$(NODE_IP)" }}
            - name: NODE_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            {{- end }}
            {{- /* Kubernetes replaces $(...), and then the broker looks ${...} up in the file. */}}
            {{- $advertised = printf "%s,OUTSIDE://%s${outside:/etc/millstream/config/outside.properties:$(POD_NAME)}" $advertised $node }}
            {{- end }}
            - name: MILLSTREAM_CONFIG_ADVERTISED_LISTENERS
              value: {{ $advertised | quote }}
            # The next variables also serve the commands of `kubectl exec`.
            {{- if .Values.security.enabled }}
            - name: MILLSTREAM_CONFIG_CLUSTER_SECRET_FILE
              value: /etc/millstream/secrets/{{ join ",/etc/millstream/secrets/" .Values.security.clusterSecretKeys }}
            - name: MILLSTREAM_ADMIN_CA
              value: /var/lib/millstream/data/security/authorities.pem
            {{- end }}
            - name: MILLSTREAM_ADMIN
              value: {{ $scheme }}://localhost:9644
            - name: HOME
              value: /tmp
            {{- if .Values.aws.existingSecret }}
            {{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
            - name: {{ . }}
              valueFrom: {secretKeyRef: {name: {{ quote $.Values.aws.existingSecret }}, key: {{ . }}}}
            {{- end }}
            {{- end }}
            {{- with .Values.aws.roleArn }}
            - name: AWS_ROLE_ARN
              value: {{ quote . }}
            - name: AWS_WEB_IDENTITY_TOKEN_FILE
              value: /etc/millstream/aws-token/token
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: brokers, containerPort: 9192}
            - {name: admin, containerPort: 9644}
            {{- if .Values.external.enabled }}
            - {name: outside, containerPort: 9094}
            {{- end }}
          # /healthz also answers while the broker recovers or waits for others: a restart would not help then.
          # A broker is ready when it has caught up, so that the next one may stop.
          {{- range $probe, $path := dict "startupProbe" "/healthz" "livenessProbe" "/healthz" "readinessProbe" "/readyz?in_sync=true" }}
          {{ $probe }}:
            httpGet: {path: {{ quote $path }}, port: admin, scheme: {{ upper $scheme }}}
            {{- get $.Values $probe | toYaml | nindent 12 }}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/millstream}
            - {name: config, mountPath: /etc/millstream/config, readOnly: true}
            {{- if .Values.security.enabled }}
            - {name: secrets, mountPath: /etc/millstream/secrets, readOnly: true}
            {{- end }}
            {{- range $volume, $_ := $secrets }}
            - {name: {{ $volume }}, mountPath: /etc/millstream/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- if .Values.aws.roleArn }}
            - {name: aws-token, mountPath: /etc/millstream/aws-token, readOnly: true}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- if .Values.security.enabled }}
        - name: secrets
          secret:
            secretName: {{ include "millstream.secret" . }}
            # 0440: the owner is root, and the group is fsGroup.
            defaultMode: 288
            # With this list, the pod's events name a key that the Secret lacks.
            items:
              {{- range append .Values.security.clusterSecretKeys "admin-password" }}
              - {key: {{ quote . }}, path: {{ quote . }}}
              {{- end }}
        {{- end }}
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          secret:
            secretName: {{ quote $secret }}
            defaultMode: 288
            {{- if hasSuffix "-ca" $volume }}
            items: [{key: ca.crt, path: ca.crt}]
            {{- end }}
        {{- end }}
        {{- if .Values.aws.roleArn }}
        - name: aws-token
          projected:
            sources:
              - serviceAccountToken: {audience: sts.amazonaws.com, expirationSeconds: 3600, path: token}
        {{- end }}
        - name: tmp
          emptyDir: {sizeLimit: 1Gi}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        # No labels with a version: this template can't change.
        labels: {{- include "millstream.selector" . | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
