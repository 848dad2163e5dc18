# A complete configuration file for member m1 of a production cluster of three:
#   braid --config-file braid.yaml
# With the Debian package, set ETCD_CONFIG_FILE in /etc/default/braid.
# With a file, the node ignores other flags and ETCD_* variables.
# A line such as "#key: value" shows a default. "braid --help" describes every setting.
# The settings that Braid accepts from etcd without effect are left out.

# This member. Change these on each one.
name: m1
data-dir: /var/lib/braid/data
listen-client-urls: https://10.0.0.1:2379
advertise-client-urls: https://10.0.0.1:2379
listen-peer-urls: https://10.0.0.1:2380
initial-advertise-peer-urls: https://10.0.0.1:2380
# Its failure domain, in printable ASCII without spaces. Without one, it is a zone of its own.
zone: eu-west-1a
# Lead only if no other member can, as for a member that is far away on purpose.
#last-choice: false
# A separate disk for the WAL.
#wal-dir:
# Metrics and health checks, such as /readyz, for probes that have no certificate.
listen-metrics-urls: http://10.0.0.1:2381,http://127.0.0.1:2381
# A separate port for the JSON API and the status page.
#listen-client-http-urls:

# The cluster. These count only at the first start. Use a new token for every new cluster.
initial-cluster: m1=https://10.0.0.1:2380,m2=https://10.0.0.2:2380,m3=https://10.0.0.3:2380
initial-cluster-token: my-cluster
# A member that is added with "etcdctl member add" needs "existing". One that uses "join" does not.
#initial-cluster-state: new

# Stored when the cluster is created. Give all members the same values.
# Voters per region: 3, 5 or 7. "braid scheduler set" changes it later.
#region-replicas: 5
# The first region boundaries, such as b,m,0x7a00.
#region-split-keys:
# One Raft group for all keys. Every later start must agree, until the cluster is converted.
#single-group: false

# Read by the scheduler, on whichever node leads PD. Give all members the same values.
# The size on disk, history included, at which a region splits. 0 turns off splits by size.
#region-split-bytes: 256MiB
# "together" keeps region leaders on PD's leader while every node holds all data,
# which saves messages and CPU. "apart" always spreads them.
#region-leaders: together
# How long a node may be unreachable before its replicas are rebuilt elsewhere. 0 means never.
#store-repair-after: 5m

# Membership and upgrades.
#max-learners: 1
#strict-reconfig-check: true
# Keeps an upgrade reversible; see upgrade.md.
#hold-cluster-version: false
# May lose writes; see lost-quorum.md.
#force-new-cluster: false
#supersede-running-cluster: false
# For a member that has moved; see grow.md.
#admit-member:

# Raft's timing, in milliseconds.
#heartbeat-interval: 100
#election-timeout: 1000

# Memory. 0 takes the budget from the cgroup or the machine, and the block cache from the budget.
#memory-budget-bytes: 0
#block-cache-bytes: 0

# Disk. 0 means no quota, and a headroom of a tenth of the disk, up to 1 GiB.
#quota-backend-bytes: 0
#disk-headroom-bytes: 0
# Bytes per second of replica snapshots in each direction: at least 1MiB, or 0 for no limit.
#region-snapshot-rate: 64MiB
# A crash of the machine then loses acknowledged writes.
#unsafe-no-fsync: false

# History. The default, 0, keeps all of it. Use that if a client such as kube-apiserver compacts.
#auto-compaction-mode: periodic
auto-compaction-retention: 1h

# How often the replicas of each region are compared; see corruption.md.
#corrupt-check-time: 72h
# Such as CompactHashCheck=true,InitialCorruptCheck=true.
#feature-gates:
#compact-hash-check-time: 1m

# Requests and connections.
#max-request-bytes: 1536KiB
#max-txn-ops: 128
#max-concurrent-streams: 4294967295
# 0s means 10 minutes. Use 5s for Kubernetes.
#watch-progress-notify-interval: 0s
#grpc-keepalive-min-time: 5s
#grpc-keepalive-interval: 2h
#grpc-keepalive-timeout: 20s
#socket-reuse-port: false
#socket-reuse-address: false
# The JSON API under /v3/.
#enable-grpc-gateway: true
#cors:
#host-whitelist: "*"

# TLS for clients. security.md shows how to make these files; each member has its own certificate.
# etcd's nested "client-transport-security" works too.
cert-file: /etc/braid/m1.crt
key-file: /etc/braid/m1.key
trusted-ca-file: /etc/braid/ca.crt
client-cert-auth: true
#client-cert-file:
#client-key-file:
#client-crl-file:
#client-cert-allowed-hostname:
#auto-tls: false

# TLS for peers. etcd's nested "peer-transport-security" works too.
peer-cert-file: /etc/braid/m1.crt
peer-key-file: /etc/braid/m1.key
peer-trusted-ca-file: /etc/braid/ca.crt
peer-client-cert-auth: true
# The common name of the members' certificates. It keeps a client from posing as a member.
peer-cert-allowed-cn: braid-member
#peer-client-cert-file:
#peer-client-key-file:
#peer-crl-file:
#peer-cert-allowed-hostname:
#peer-skip-client-san-verification: false
#peer-auto-tls: false

# TLS for both. The validity of generated certificates is in years.
#tls-min-version: TLS1.2
#tls-max-version:
#cipher-suites:
#self-signed-cert-validity: 1

# Authentication. The lifetime of an unused simple token is in seconds.
#auth-token: simple
#auth-token-ttl: 300
#bcrypt-cost: 10

# Logs; see logging.md.
#logger: zap
#log-level: info
#log-format: json
#log-outputs: default
#enable-log-rotation: false
#log-rotation-config-json: '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'
#warning-unary-request-duration: 300ms
# A file, stdout or stderr, to record writes, administrative calls and denials; see sharing.md.
#audit-log:

# Metrics, profiles and traces. The sampling rate is per million requests.
#metrics: basic
#metrics-omit-tenants: false
#metrics-show-tenants: false
#enable-pprof: false
#enable-distributed-tracing: false
#distributed-tracing-address: localhost:4317
#distributed-tracing-service-name: etcd
#distributed-tracing-instance-id:
#distributed-tracing-sampling-rate: 0

# On an empty data directory, adds this member to the running cluster at these client URLs; see grow.md.
# The CA and the certificate default to this member's own. With authentication, the user needs the role braid-join or root.
#join:
#join-cacert:
#join-cert:
#join-key:
#join-insecure-skip-tls-verify: false
#join-user:
#join-password:
#join-password-file:
#join-after-removal: false

# Makes a new cluster a standby of these client URLs; see migration.md.
# Every start needs these settings until the promotion.
#standby-of:
#standby-cacert:
#standby-cert:
#standby-key:
#standby-insecure-skip-tls-verify: false
#standby-user:
#standby-password-file:
# For emergencies only.
#standby-accept-outdated-users: false

# Discovery, in place of initial-cluster; see deployment.md.
#discovery-srv:
#discovery-srv-name:
#discovery-endpoints:
#discovery-token:
#discovery-dial-timeout: 2s
#discovery-request-timeout: 5s
#discovery-keepalive-time: 2s
#discovery-keepalive-timeout: 6s
#discovery-insecure-transport: true
#discovery-insecure-skip-tls-verify: false
#discovery-cacert:
#discovery-cert:
#discovery-key:
#discovery-user:
#discovery-password:

# Linux may delay thread wake-ups by this much. The default is 1ms on a single CPU.
#timer-slack: 4ms
