# The values of the chart. docs/guides/kubernetes.md explains how to install, connect, scale and repair.

# The number of brokers, at least 3. Pods 0, 1 and 2 form the cluster, and further pods join it.
# Before you lower it, move the replicas away from the last brokers.
replicas: 3

image:
  # No public registry has the image: push it to yours, and name it here.
  repository: millstream
  # By default, the chart's appVersion.
  tag: ""
  # sha256:..., which outranks the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Keys of docs/reference/configuration.md. A change restarts the brokers, one after the other. They go into a ConfigMap, so put
# passwords into extraEnv.
config:
  default.replication.factor: 3
  min.insync.replicas: 2

security:
  # TLS, logins and permissions on all listeners. Without them, everyone who reaches a broker may do everything.
  # Choose this at the installation.
  enabled: true
  # A Secret with the keys `cluster-secret` (32 or more random characters) and `admin-password`. If this is empty, the
  # chart makes one, and keeps it. Argo CD and other users of `helm template` need their own.
  existingSecret: ""
  # The keys of that Secret which hold cluster secrets. The first one signs, and all are trusted.
  clusterSecretKeys: [cluster-secret]
  # Further host names for the brokers' certificates, such as that of a proxy.
  extraNames: []

# A volume for each broker. It stays when the pod or the release is deleted. Kubernetes refuses later changes here.
persistence:
  size: 50Gi
  # By default, the cluster's default class.
  storageClass: ""

backup:
  # s3://BUCKET/PREFIX, or a directory of extraVolumes that all brokers share.
  url: ""
  # The schedule, like 6h. By default, there is none.
  interval: ""
  # How long scheduled backups are kept. By default, 7d.
  retention: ""
tieredStorage:
  # As backup.url. Each topic chooses with remote.storage.enable.
  url: ""

# The store of both, and of plugins.s3Urls: see docs/guides/aws.md.
s3:
  region: ""
  # By default, AWS.
  endpoint: ""
  # The SSE-KMS key of backups and tiered storage. `builtin:s3` has its own option.
  kmsKeyId: ""
  # A Secret whose key `ca.crt` has the store's certificate authority.
  caSecret: ""
aws:
  # web-identity (IRSA: annotate the serviceAccount), container (Pod Identity), or instance. By default, no role is used.
  credentials: ""
  # Without a role: a Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  existingSecret: ""
  # For web-identity without the webhook of EKS: the chart mounts a token for this role.
  roleArn: ""

# The resources that pipelines may grant to plugins.
plugins:
  # A Secret. Each of its keys is a secret of that name, and changes need no restart.
  existingSecret: ""
  # Lets granted host names stand for private addresses, as those of Services do.
  privateNetworks: false
  # A Secret whose key `ca.crt` has further certificate authorities.
  caSecret: ""
  # Directories of extraVolumeMounts to read and to write.
  readDirs: []
  writeDirs: []
  # Folders like s3://BUCKET/PREFIX, to use with the brokers' credentials.
  s3Urls: []

# A listener for clients outside of Kubernetes. Each broker gets a Service of its own.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # Clients reach broker N at the Nth of `hosts`, or else at POD.DOMAIN. LoadBalancer needs one of the two.
  # Without both, NodePort uses the IP address of the pod's node.
  hosts: []
  domain: ""
  # NodePort: broker N has this port plus N.
  firstNodePort: 31090
  # LoadBalancer: the port of all brokers.
  port: 9094
  # LoadBalancer: the networks that may connect, like 203.0.113.0/24. By default, all.
  sourceRanges: []
  loadBalancerClass: ""
  # Local keeps the addresses of clients. It is the default, unless NodePort has names, which may stand for any node.
  trafficPolicy: ""
  # Annotations of each Service. {host} stands for its broker's host, and {pod} for the name of its pod.
  annotations: {}

# Brokers reach each other on all ports, and everyone reaches the external listener. The lists hold the peers of a
# NetworkPolicy. An empty list lets nobody in.
networkPolicy:
  enabled: true
  # Kafka clients. By default, the pods of this namespace.
  clients:
    - podSelector: {}
  # Clients of the admin listener: commands, the console, the schema registry, and Prometheus.
  admin:
    - podSelector: {}

# Plugins may take half of the memory limit, and state a quarter.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}

# required: no two brokers share a node. preferred: they may, as on a test cluster with one node.
podAntiAffinity: required
# Added to that rule. A podAntiAffinity here replaces it.
affinity: {}
# By default, brokers are spread over zones where that is possible.
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# A broker that stops hands its partitions over first.
terminationGracePeriodSeconds: 90

# The timing of the probes.
startupProbe: {periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150}
livenessProbe: {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
readinessProbe: {periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 3}

# These two meet the Pod Security Standard `restricted`. On OpenShift, set the user and both groups to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # With Always, each start would open the broker's private files to the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# Brokers don't use the API of Kubernetes, so the account has no permissions, and its token is not mounted.
serviceAccount:
  create: true
  name: ""
  annotations: {}

# Objects of the Prometheus Operator.
serviceMonitor:
  enabled: false
  # With security: a Secret with `username`, `password` and `ca.crt`. By default, its name is NAME-prometheus.
  # The notes of the release show how to make it.
  secret: ""
  interval: 30s
  labels: {}
prometheusRule:
  # The alerts need the ServiceMonitor.
  enabled: false
  # Names of alerts to leave out.
  disabledAlerts: []
  labels: {}

# As in a container and a pod.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
podLabels: {}
podAnnotations: {}
# Labels of all objects but the volumes.
commonLabels: {}

# Both are part of the brokers' addresses: choose them at the installation.
fullnameOverride: ""
clusterDomain: cluster.local
