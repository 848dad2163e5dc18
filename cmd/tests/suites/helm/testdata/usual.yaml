image:
  digest: sha256:abababababababababababababababababababababababababababababababab
extraEnv:
  - {name: GOGC, value: "100"}
extraEnvFrom:
  - configMapRef: {name: tuning}
extraVolumes:
  - {name: jwt, secret: {secretName: jwt}}
extraVolumeMounts:
  - {name: jwt, mountPath: /jwt}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
        - matchExpressions: [{key: disk, operator: Exists}]
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack}]
topologySpreadConstraints:
  - {maxSkew: 2, topologyKey: rack, whenUnsatisfiable: DoNotSchedule}
service:
  type: LoadBalancer
  port: 443
  nodePort: 30379
  labels: {team: data}
  annotations: {internal: "true"}
  loadBalancerSourceRanges: [10.0.0.0/8]
serviceAccount:
  name: store
  annotations: {role: backup}
networkPolicy:
  enabled: true
  clientsFrom:
    - namespaceSelector: {matchLabels: {team: app}}
tls:
  client: {enabled: true}
  certManager:
    issuerRef: {name: ca}
    dnsNames: [store.example.com]
auth:
  passwordSecret: root
backup:
  enabled: true
  passwordSecret: backup-login
  destination: s3://backups/main
  s3Endpoint: https://s3.example.com
  credentialsSecret: s3
  encryptTo: [age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p]
  retention: 0
  extraArgs: [--interval=5s]
standby:
  endpoints: ["https://a:2379", "https://b:2379"]
  caSecret: etcd-ca
  certSecret: etcd-client
monitoring:
  podMonitor: {enabled: true}
  prometheusRule:
    enabled: true
    runbookBaseUrl: https://docs.example.com/braid/
