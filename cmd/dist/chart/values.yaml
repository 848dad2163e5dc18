# See docs/operations/helm.md in Braid's manual.

image:
  # Required: where you pushed the image that `make dist` builds.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  # Such as sha256:0123...; it pins the image, whatever the tag points to.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Members: 1, or 3 and more. Change it with `helm upgrade`, never with `kubectl scale`.
replicas: 3
# Copies of each region: 3, 5 or 7. It configures a new cluster, and sets the disruption budget.
regionReplicas: 5
# History that is kept, such as 30m or 7d. "0" leaves compaction to the clients, such as kube-apiserver.
autoCompactionRetention: 1h
# More flags for every node.
extraArgs: []
# For the members' containers, as in a pod's spec.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# A node takes its memory budget from the memory limit.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# Kubernetes does not let an upgrade change these.
persistence:
  size: 20Gi
  # Empty selects the default class.
  storageClass: ""

zones:
  # The node label that names a zone.
  label: topology.kubernetes.io/zone
  # How a member learns its zone:
  #   pod:  from the pod's own label, which Kubernetes 1.35 and later copy from the node. Needs no permission.
  #         braid doctor reports pods that have no such label.
  #   node: an init container reads the node. Creates a ClusterRole that may get nodes.
  #   none: members have no zone, and pods are not spread over zones.
  source: pod
  # DoNotSchedule keeps a pod pending rather than unbalance the zones.
  whenUnsatisfiable: ScheduleAnyway

# required: one pod per node. preferred: pods may share a node, and then fail together.
antiAffinity: required
# Added to the rules above. Hooks and the backup get only nodeAffinity.
affinity: {}
topologySpreadConstraints: []

# The Service for clients. It also takes type, nodePort, clusterIP, loadBalancerIP, loadBalancerClass,
# loadBalancerSourceRanges, externalTrafficPolicy and trafficDistribution. Without a type, an upgrade
# keeps one that was set by hand.
service:
  port: 2379
  labels: {}
  annotations: {}

serviceAccount:
  create: true
  # Defaults to the StatefulSet's name, or without create to "default".
  name: ""
  annotations: {}

# Only members reach the peer port. The lists hold a NetworkPolicy's "from" entries.
networkPolicy:
  enabled: false
  # Empty admits the pods of this namespace.
  clientsFrom: []
  # Empty admits everyone.
  metricsFrom: []

# Secrets hold tls.crt, tls.key and ca.crt. Peer TLS cannot be switched by an upgrade alone.
tls:
  client:
    enabled: false
    # Empty with certManager.
    secretName: ""
    # Require a certificate from every client.
    clientCertAuth: true
  peer:
    enabled: false
    secretName: ""
  certManager:
    # An issuer that fills in ca.crt, such as {name: my-ca, kind: Issuer}. It issues the Secrets that are not named.
    issuerRef: {}
    # More names that clients dial, such as a load balancer's.
    dnsNames: []
clusterDomain: cluster.local

# Once authentication is enabled, pods need a user with the root role to change members.
auth:
  user: root
  # A Secret with the key "password".
  passwordSecret: ""

# A continuous backup, in a pod of its own.
backup:
  enabled: false
  # A Secret with the key "password", of a user with the role braid-backup. Without it, the backup logs in with `auth`.
  passwordSecret: ""
  # That user. Empty means "backup".
  user: ""
  # Either s3://BUCKET/PREFIX, or an existing claim, on which the repository is the directory "repository".
  destination: ""
  claimName: ""
  # Empty means Amazon S3.
  s3Endpoint: ""
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""
  # Public keys from `braid backup --generate-key`.
  encryptTo: []
  # How far back restores reach. Empty means 7d, and 0 keeps everything.
  retention: ""
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# Makes a new cluster copy and follow an etcd or Braid until it is promoted. It logs in there with `auth`.
standby:
  # Client URLs of all the source's members.
  endpoints: []
  # A Secret with the source's ca.crt, and one with tls.crt and tls.key for it. They may be the same.
  caSecret: ""
  certSecret: ""

upgrade:
  # Upgrade although pods are not ready, which can lose the quorum. For repairs only.
  allowUnready: false
  # A Job restarts each pod once the one before is ready. Unset this only for tools that skip Helm's hooks: from
  # Kubernetes 1.37 on, a revision that cannot start then replaces every pod that is unready for a moment.
  staged: true

podDisruptionBudget:
  enabled: true
  # 0 means as many as leave every region a quorum.
  maxUnavailable: 0

# The Job that removes members before a scale-down.
shrink:
  activeDeadlineSeconds: 3600
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 128Mi}

monitoring:
  # For the Prometheus Operator.
  podMonitor: {enabled: false, interval: 15s, labels: {}}
  # The rules cover every Braid cluster that a Prometheus scrapes, so enable them in one release.
  # runbookBaseUrl is where you host the manual's docs directory, for the alerts' links.
  prometheusRule: {enabled: false, labels: {}, runbookBaseUrl: ""}
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard: {enabled: false, labels: {grafana_dashboard: "1"}}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
