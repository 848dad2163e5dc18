package config

import (
	"net/url"
	"runtime"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

const (
	defaultPeerURL   = "http://localhost:2380"
	defaultClientURL = "http://localhost:2379"

	defaultLogRotation = `{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}`

	// electionMsMax is etcd's upper limit of --election-timeout.
	electionMsMax = 50000

	// timerSlackMax bounds --timer-slack: heartbeats, elections and the ends of leases are late by as much.
	timerSlackMax = 10 * time.Millisecond
)

// timerSlackFor is the default of --timer-slack on so many processors. Go's monitor thread finds out up to twice
// the slack late that a processor waits for the disk and could run something else: where there is no other one,
// everybody waits with it. On a disk with 4 ms syncs, 4 ms instead of 1 ms saves a seventh of the CPU and makes
// reads an eighth slower.
func timerSlackFor(processors int) time.Duration {
	if processors == 1 {
		return time.Millisecond
	}
	return 4 * time.Millisecond
}

// Reasons shared by several rows.
const (
	whyBolt      = "Braid does not use bbolt for storage"
	whySnapshots = "the Raft log is truncated as the storage engine flushes, without snapshot files"
	whyDowngrade = "etcd's downgrade API is not supported"
	whyOldName   = "etcd accepts and ignores this name too"
)

// Table lists every flag, in the order of the help text.
var Table = []Flag{
	// Member.
	{Name: "name", Default: "default", Usage: "Human-readable name for this member.",
		value: text(func(c *Config) *string { return &c.Name })},
	{Name: "data-dir", Usage: "Path to the data directory (default: <name>.braid).",
		value: text(func(c *Config) *string { return &c.DataDir })},
	{Name: "wal-dir", Usage: "Path to a dedicated directory for the write-ahead log (default: inside --data-dir).",
		value: text(func(c *Config) *string { return &c.WALDir })},
	{Name: "listen-peer-urls", Kind: List, Default: defaultPeerURL, Usage: "URLs to listen on for peer traffic.",
		value: urls(func(c *Config) *[]url.URL { return &c.ListenPeerURLs }, false)},
	{Name: "listen-client-urls", Kind: List, Default: defaultClientURL, Usage: "URLs to listen on for client traffic, gRPC and HTTP on one port.",
		value: urls(func(c *Config) *[]url.URL { return &c.ListenClientURLs }, false)},
	{Name: "listen-client-http-urls", Kind: List, Usage: "URLs to listen on for HTTP-only client traffic. Enabling this flag removes HTTP from --listen-client-urls.",
		value: urls(func(c *Config) *[]url.URL { return &c.ListenClientHTTPURLs }, true)},
	{Name: "listen-metrics-urls", Kind: List, Usage: "URLs to listen on for the metrics and health endpoints, besides the client URLs.",
		value: urls(func(c *Config) *[]url.URL { return &c.ListenMetricsURLs }, true)},
	{Name: "heartbeat-interval", Kind: Uint, Default: "100", Usage: "Time (in milliseconds) of a heartbeat interval.",
		value: number(func(c *Config) *uint { return &c.HeartbeatMs }, 32)},
	{Name: "election-timeout", Kind: Uint, Default: "1000", Usage: "Time (in milliseconds) for an election to time out.",
		value: number(func(c *Config) *uint { return &c.ElectionMs }, 32)},
	{Name: "initial-election-tick-advance", Kind: Bool, Default: "true", Fate: Inert, Why: "election ticks are never fast-forwarded",
		Usage: "Whether to fast-forward initial election ticks on boot."},
	{Name: "max-txn-ops", Kind: Uint, Default: "128", Usage: "Maximum number of operations permitted in a transaction.",
		value: number(func(c *Config) *uint { return &c.MaxTxnOps }, 32)},
	{Name: "max-request-bytes", Kind: Size, plausible: 4 << 10, Default: "1572864", Usage: "Maximum client request size in bytes the server will accept.",
		value: number(func(c *Config) *uint { return &c.MaxRequestBytes }, 31)},
	{Name: "max-concurrent-streams", Kind: Uint, Default: "4294967295", Usage: "Maximum concurrent streams that each client can open at a time.",
		value: numberOrDefault(func(c *Config) *uint32 { return &c.MaxConcurrentStreams }, 32)},
	{Name: "grpc-keepalive-min-time", Kind: Duration, Default: "5s", Usage: "Minimum interval that a client should wait before pinging the server.",
		value: interval(func(c *Config) *time.Duration { return &c.GRPCKeepAliveMinTime })},
	{Name: "grpc-keepalive-interval", Kind: Duration, Default: "2h0m0s", Usage: "Interval of server-to-client pings that check whether a connection is alive (0 to disable).",
		value: interval(func(c *Config) *time.Duration { return &c.GRPCKeepAliveInterval })},
	{Name: "grpc-keepalive-timeout", Kind: Duration, Default: "20s", Usage: "Additional wait before closing a non-responsive connection (0 to disable).",
		value: interval(func(c *Config) *time.Duration { return &c.GRPCKeepAliveTimeout })},
	{Name: "socket-reuse-port", Kind: Bool, Default: "false", Usage: "Set SO_REUSEPORT on listeners.",
		value: boolean(func(c *Config) *bool { return &c.SocketOpts.ReusePort })},
	{Name: "socket-reuse-address", Kind: Bool, Default: "false", Usage: "Set SO_REUSEADDR on listeners.",
		value: boolean(func(c *Config) *bool { return &c.SocketOpts.ReuseAddress })},
	{Name: "pre-vote", Kind: Bool, Default: "true", Fate: Inert, Why: "Pre-Vote is always enabled",
		Usage: "Enable the raft Pre-Vote algorithm."},

	// Clustering.
	{Name: "initial-advertise-peer-urls", Kind: List, Default: defaultPeerURL, Usage: "This member's peer URLs to advertise to the rest of the cluster.",
		value: urls(func(c *Config) *[]url.URL { return &c.InitialAdvertisePeerURLs }, false)},
	{Name: "advertise-client-urls", Kind: List, Default: defaultClientURL, Usage: "This member's client URLs to advertise to the public.",
		value: urls(func(c *Config) *[]url.URL { return &c.AdvertiseClientURLs }, true)},
	{Name: "initial-cluster", Usage: "Initial cluster, as NAME=URL[,NAME=URL...] (default: this member alone).",
		value: urlsMap(func(c *Config) *types.URLsMap { return &c.InitialCluster })},
	{Name: "initial-cluster-state", Default: ClusterNew, Usage: "Initial cluster state: new or existing. Ignored once the data directory has been initialised.",
		value: oneOf(func(c *Config) *string { return &c.InitialClusterState }, ClusterNew, ClusterExisting)},
	{Name: "initial-cluster-token", Default: "etcd-cluster", Usage: "Token that distinguishes clusters with the same peer URLs.",
		value: text(func(c *Config) *string { return &c.InitialClusterToken })},
	{Name: "strict-reconfig-check", Kind: Bool, Default: "true", Usage: "Reject reconfiguration requests that would cause quorum loss.",
		value: inverted(func(c *Config) *bool { return &c.DisableStrictReconfigCheck })},
	{Name: "max-learners", Kind: Int, Default: "1", Usage: "Maximum number of learner members in the cluster.",
		value: size(func(c *Config) *int64 { return &c.LearnerLimit })},
	{Name: "hold-cluster-version", Kind: Bool, Default: "false", Usage: "Keep the cluster at its current version, so that an upgrade can be rolled back. It cannot keep a version below 6.",
		value: boolean(func(c *Config) *bool { return &c.HoldClusterVersion })},
	{Name: "force-new-cluster", Kind: Bool, Default: "false",
		Usage: "Recover from a lost quorum as a one-member cluster. May lose recent writes; see \"braid recover --dry-run\".",
		value: boolean(func(c *Config) *bool { return &c.ForceNewCluster })},
	{Name: "supersede-running-cluster", Kind: Bool, Default: "false",
		Usage: "Start a recovered member although the old cluster has a leader. That cluster's members then stop, and its later writes are not served.",
		value: boolean(func(c *Config) *bool { return &c.SupersedeRunning })},
	{Name: "admit-member", Kind: List,
		Usage: "Admit one start of a member that has moved while the cluster has no quorum. The waiting member logs the value.",
		value: list(func(c *Config) *[]string { return &c.AdmitMembers })},

	{Name: "feature-gates", Usage: "etcd's feature gates, as NAME=BOOL[,NAME=BOOL...]. SetMemberLocalAddr dials peers from the first advertised peer address that is not a loopback address. Gates without effect log a warning.",
		note: idleGateNote, value: field[map[string]bool]{func(c *Config) *map[string]bool { return &c.FeatureGates }, featureGates, formatGates}},

	// Regions: our own flags.
	{Name: "region-split-keys", Kind: List, Usage: `Initial region boundaries of a new cluster: KEY[,KEY...]; 0x... is hexadecimal, \xNN a byte, \, a comma. Ignored once the cluster exists.`,
		value: splitKeys(func(c *Config) *[][]byte { return &c.SplitKeys })},
	{Name: "region-split-bytes", Kind: Size, decimal: true, Default: "268435456", Usage: "Size on disk, including history, above which a region is split (0: never).",
		value: size(func(c *Config) *int64 { return &c.RegionSplitBytes })},
	{Name: "disk-headroom-bytes", Kind: Size, decimal: true, Default: "0", Usage: "Free disk space below which NOSPACE is raised (0: a tenth of the disk, at most 1 GiB).",
		value: size(func(c *Config) *int64 { return &c.DiskHeadroomBytes })},
	{Name: "region-snapshot-rate", Kind: Size, decimal: true, Default: "67108864", Usage: "Rate limit in compressed bytes per second for sending, and for receiving, replica snapshots; at least 1048576 (0: unlimited).",
		value: size(func(c *Config) *int64 { return &c.RegionSnapshotRate })},
	{Name: "memory-budget-bytes", Kind: Size, decimal: true, Default: "0", Usage: "Memory from which caches, queues and the largest response are sized; at least 268435456. 0 means the cgroup's limit, or else a share of the machine.",
		value: integer(func(c *Config) *int64 { return &c.MemoryBudgetBytes })},
	{Name: "block-cache-bytes", Kind: Size, decimal: true, Default: "0", Usage: "Size of the storage engine's block cache; at least 1048576. Allow about 4 bytes for each key on this member. 0 means a share of the memory budget, and at most 128 MiB unless a flag or a cgroup sets that budget.",
		value: integer(func(c *Config) *int64 { return &c.BlockCacheBytes })},
	{Name: "region-replicas", Kind: Uint, decimal: true, Default: "5", Usage: "Voting replicas of each region: 3, 5 or 7, or one per member in a smaller cluster. Stored when the cluster is created or upgraded to version 2; braid scheduler set changes it later.",
		value: number(func(c *Config) *int { return &c.RegionReplicas }, 8)},
	{Name: "region-leaders", Default: LeadersTogether, Usage: "Placement of region leaders. together keeps them on the PD leader while every node holds every region; apart always spreads them over the nodes.",
		value: oneOf(func(c *Config) *string { return &c.RegionLeaders }, LeadersTogether, LeadersApart)},
	{Name: "zone", Usage: "Failure domain of this node, such as a rack or an availability zone. Each region's replicas are spread over as many zones as possible.",
		value: text(func(c *Config) *string { return &c.Zone })},
	{Name: "last-choice", Kind: Bool, Default: "false", Usage: "Lead only if no other member can, and transfer any leadership away. For a member that is far away on purpose, which then raises no alert for being slow.",
		value: boolean(func(c *Config) *bool { return &c.LastChoice })},
	{Name: "store-repair-after", Kind: Duration, plausible: int64(time.Second), Default: "5m0s", Usage: "How long a node may be unreachable before its replicas are rebuilt on other nodes (0: never).",
		value: slack(func(c *Config) *time.Duration { return &c.StoreRepairAfter })},
	{Name: "single-group", Kind: Bool, Default: "false", Usage: "Run a new cluster as a single Raft group. Later starts must use the same value, unless \"braid pd convert multi-group\" has converted the cluster.",
		value: boolean(func(c *Config) *bool { return &c.SingleGroup })},
	{Name: "expect-zone", Kind: Bool, Default: "false", hidden: true,
		Usage: "Have the doctor report this node if it has no zone. The chart's pods set it.",
		value: boolean(func(c *Config) *bool { return &c.ExpectZone })},

	// Standby: our own flags.
	{Name: "standby-of", Kind: List, Usage: "Client URLs of an etcd or Braid cluster. A new cluster copies and follows it, and refuses writes until \"braid standby promote\". Ignored afterwards.",
		value: endpoints(func(c *Config) *[]url.URL { return &c.Standby.Source })},
	{Name: "standby-cacert", Usage: "CA bundle that verifies the certificates of --standby-of.",
		value: text(func(c *Config) *string { return &c.Standby.TLS.TrustedCAFile })},
	{Name: "standby-cert", Usage: "TLS client certificate for --standby-of.",
		value: text(func(c *Config) *string { return &c.Standby.TLS.CertFile })},
	{Name: "standby-key", Usage: "Key of --standby-cert.",
		value: text(func(c *Config) *string { return &c.Standby.TLS.KeyFile })},
	{Name: "standby-insecure-skip-tls-verify", Kind: Bool, Default: "false", Usage: "Do not verify the certificates of --standby-of.",
		value: boolean(func(c *Config) *bool { return &c.Standby.TLS.InsecureSkipVerify })},
	{Name: "standby-user", secret: true, Usage: "NAME[:PASSWORD] of a user with the root role on --standby-of.",
		value: text(func(c *Config) *string { return &c.Standby.User })},
	{Name: "standby-password-file", Usage: "File with the password of --standby-user.",
		value: text(func(c *Config) *string { return &c.Standby.PasswordFile })},
	{Name: "standby-accept-outdated-users", Kind: Bool, Default: "false", Usage: "Serve clients, and allow a forced promotion, although the standby lacks its source's current users. Unsafe: authentication may be off.",
		value: boolean(func(c *Config) *bool { return &c.Standby.AcceptOutdatedUsers })},

	// Security.
	{Name: "cert-file", Usage: "Path to the client server TLS cert file.",
		value: text(func(c *Config) *string { return &c.ClientTLS.CertFile })},
	{Name: "key-file", Usage: "Path to the client server TLS key file.",
		value: text(func(c *Config) *string { return &c.ClientTLS.KeyFile })},
	{Name: "client-cert-file", Usage: "Path to an explicit client TLS cert file; otherwise the cert file is used where client auth is required.",
		value: text(func(c *Config) *string { return &c.ClientTLS.ClientCertFile })},
	{Name: "client-key-file", Usage: "Path to the key of --client-cert-file.",
		value: text(func(c *Config) *string { return &c.ClientTLS.ClientKeyFile })},
	{Name: "client-cert-auth", Kind: Bool, Default: "false", Usage: "Enable client cert authentication.",
		value: boolean(func(c *Config) *bool { return &c.ClientTLS.ClientCertAuth })},
	{Name: "client-crl-file", Usage: "Path to the client certificate revocation list file.",
		value: text(func(c *Config) *string { return &c.ClientTLS.CRLFile })},
	{Name: "client-cert-allowed-hostname", Kind: List, Usage: "Allowed SAN hostnames for client cert authentication.",
		value: list(func(c *Config) *[]string { return &c.ClientTLS.AllowedHostnames })},
	{Name: "trusted-ca-file", Usage: "Path to the client server TLS trusted CA cert file.",
		value: text(func(c *Config) *string { return &c.ClientTLS.TrustedCAFile })},
	{Name: "auto-tls", Kind: Bool, Default: "false", Usage: "Client TLS using generated certificates.",
		value: boolean(func(c *Config) *bool { return &c.ClientAutoTLS })},
	{Name: "peer-cert-file", Usage: "Path to the peer server TLS cert file.",
		value: text(func(c *Config) *string { return &c.PeerTLS.CertFile })},
	{Name: "peer-key-file", Usage: "Path to the peer server TLS key file.",
		value: text(func(c *Config) *string { return &c.PeerTLS.KeyFile })},
	{Name: "peer-client-cert-file", Usage: "Path to an explicit peer client TLS cert file; otherwise the peer cert file is used.",
		value: text(func(c *Config) *string { return &c.PeerTLS.ClientCertFile })},
	{Name: "peer-client-key-file", Usage: "Path to the key of --peer-client-cert-file.",
		value: text(func(c *Config) *string { return &c.PeerTLS.ClientKeyFile })},
	{Name: "peer-client-cert-auth", Kind: Bool, Default: "false", Usage: "Enable peer client cert authentication.",
		value: boolean(func(c *Config) *bool { return &c.PeerTLS.ClientCertAuth })},
	{Name: "peer-trusted-ca-file", Usage: "Path to the peer server TLS trusted CA file.",
		value: text(func(c *Config) *string { return &c.PeerTLS.TrustedCAFile })},
	{Name: "peer-cert-allowed-cn", Kind: List, Usage: "Allowed CNs for inter-peer TLS authentication.",
		value: list(func(c *Config) *[]string { return &c.PeerTLS.AllowedCNs })},
	{Name: "peer-cert-allowed-hostname", Kind: List, Usage: "Allowed SAN hostnames for inter-peer TLS authentication.",
		value: list(func(c *Config) *[]string { return &c.PeerTLS.AllowedHostnames })},
	{Name: "peer-auto-tls", Kind: Bool, Default: "false", Usage: "Peer TLS using generated certificates.",
		value: boolean(func(c *Config) *bool { return &c.PeerAutoTLS })},
	{Name: "peer-crl-file", Usage: "Path to the peer certificate revocation list file.",
		value: text(func(c *Config) *string { return &c.PeerTLS.CRLFile })},
	{Name: "peer-skip-client-san-verification", Kind: Bool, Default: "false", Usage: "Skip verification of the SAN field in client certificates of peers.",
		value: boolean(func(c *Config) *bool { return &c.PeerTLS.SkipClientSANVerify })},
	{Name: "self-signed-cert-validity", Kind: Uint, Default: "1", Usage: "Validity of generated certificates, in years.",
		value: numberOrDefault(func(c *Config) *uint { return &c.SelfSignedCertValidity }, 16)},
	{Name: "cipher-suites", Kind: List, Usage: "Supported TLS cipher suites, by Go's names (empty: Go chooses).",
		value: list(func(c *Config) *[]string { return &c.CipherSuites })},
	{Name: "tls-min-version", Default: "TLS1.2", Usage: "Minimum TLS version: TLS1.2 or TLS1.3.",
		value: oneOf(func(c *Config) *string { return &c.TLSMinVersion }, "TLS1.2", "TLS1.3")},
	{Name: "tls-max-version", Usage: "Maximum TLS version: TLS1.2 or TLS1.3 (empty: Go chooses).",
		value: oneOf(func(c *Config) *string { return &c.TLSMaxVersion }, "", "TLS1.2", "TLS1.3")},
	{Name: "cors", Kind: List, Usage: "Origins of the web pages that may call the JSON API (* means all).",
		value: list(func(c *Config) *[]string { return &c.CORS })},
	{Name: "host-whitelist", Kind: List, Default: "*", Usage: "Acceptable host names of HTTP requests if the server is not secure (* means all). A name beside * may see the status page without TLS or authentication.",
		value: list(func(c *Config) *[]string { return &c.HostWhitelist })},

	// Logging.
	{Name: "logger", Default: "zap", Usage: "Logging library. Only zap is supported.",
		note: legacyLoggerNote, value: oneOf(func(c *Config) *string { return &c.Logger }, "zap", "capnslog")},
	{Name: "log-outputs", Kind: List, Default: "default", Usage: "Log destinations: stdout, stderr, systemd/journal or file paths; default means stderr.",
		value: list(func(c *Config) *[]string { return &c.LogOutputs })},
	{Name: "log-level", Default: "info", Usage: "Log level: debug, info, warn, error, panic or fatal.",
		value: logLevel(func(c *Config) *string { return &c.LogLevel })},
	{Name: "log-format", Default: "json", Usage: "Log format: json or console.",
		value: oneOf(func(c *Config) *string { return &c.LogFormat }, "json", "console")},
	{Name: "enable-log-rotation", Kind: Bool, Default: "false", Usage: "Enable rotation of a single log-outputs file.",
		value: boolean(func(c *Config) *bool { return &c.EnableLogRotation })},
	{Name: "log-rotation-config-json", Default: defaultLogRotation, Usage: "Settings of the log rotation, as JSON.",
		note: rotationNote, value: text(func(c *Config) *string { return &c.LogRotationJSON })},
	{Name: "audit-log", Usage: "File, stdout or stderr, for a record of writes, administrative calls and denials as JSON lines, without values. A file rotates as --log-rotation-config-json says.",
		value: text(func(c *Config) *string { return &c.AuditLog })},

	// Serving.
	{Name: "enable-pprof", Kind: Bool, Default: "false", Usage: `Serve runtime profiles at client URL + "/debug/pprof/".`,
		value: boolean(func(c *Config) *bool { return &c.EnablePprof })},
	{Name: "metrics", Default: "basic", Usage: "Detail of the exported metrics: basic or extensive (adds gRPC latency histograms).",
		value: oneOf(func(c *Config) *string { return &c.Metrics }, "basic", "extensive")},
	{Name: "metrics-omit-tenants", Kind: Bool, Default: "false", Usage: "Keep the patterns of limits and the prefixes of tenants out of /metrics, even for root.",
		value: boolean(func(c *Config) *bool { return &c.MetricsOmitTenants })},
	{Name: "metrics-show-tenants", Kind: Bool, Default: "false", Usage: "Show the patterns of limits and the prefixes of tenants to every caller of /metrics, and not only to root and braid-monitor.",
		value: boolean(func(c *Config) *bool { return &c.MetricsShowTenants })},
	{Name: "enable-grpc-gateway", Kind: Bool, Default: "true", Usage: "Serve the JSON API under /v3/.",
		value: inverted(func(c *Config) *bool { return &c.DisableJSON })},
	{Name: "warning-unary-request-duration", Kind: Duration, Default: "300ms", Usage: "Time after which a unary request is logged as slow, with its keys and its time per stage.",
		value: duration(func(c *Config) *time.Duration { return &c.WarnUnaryRequest })},
	{Name: "watch-progress-notify-interval", Kind: Duration, Default: "0s", Usage: "Interval of periodic watch progress notifications; 0 means 10 minutes.",
		value: duration(func(c *Config) *time.Duration { return &c.WatchProgressNotifyInterval })},
	{Name: "auto-compaction-retention", Default: "0", Usage: "History that automatic compaction keeps: a duration (a plain number is hours) or a number of revisions (0 to disable).",
		value: text(func(c *Config) *string { return &c.AutoCompactionRetention })},
	{Name: "auto-compaction-mode", Default: "periodic", Usage: "How to interpret --auto-compaction-retention: periodic (a duration) or revision (a count).",
		value: text(func(c *Config) *string { return &c.AutoCompactionMode })},
	{Name: "corrupt-check-time", Kind: Duration, plausible: int64(time.Second), Default: "72h0m0s", Usage: "How often the replicas of each region are compared in the background; 0 disables that, and the comparisons of new copies, of departing voters and of PD.",
		value: slack(func(c *Config) *time.Duration { return &c.CorruptCheckTime })},
	{Name: "compact-hash-check-time", Kind: Duration, plausible: int64(time.Second), Default: "1m0s", Usage: "With the CompactHashCheck feature gate, how often to compare replicas if there was a new compaction.",
		value: duration(func(c *Config) *time.Duration { return &c.CompactHashCheckTime })},
	{Name: "unsafe-no-fsync", Kind: Bool, Default: "false", Usage: "Do not fsync the WAL. Unsafe: a machine crash loses acknowledged writes.",
		value: boolean(func(c *Config) *bool { return &c.UnsafeNoFsync })},
	{Name: "timer-slack", Kind: Duration, plausible: int64(time.Microsecond), Default: timerSlackFor(runtime.GOMAXPROCS(0)).String(), Usage: "Linux timer slack: how long the kernel may delay thread wake-ups. Saves CPU at the cost of timer precision. At most 10ms; 0 keeps the inherited value.",
		value: slack(func(c *Config) *time.Duration { return &c.TimerSlack })},
	{Name: "quota-backend-bytes", Kind: Size, Default: "0", Usage: "Raise the NOSPACE alarm when this member's data reaches this size (0 or less: no quota).",
		value: size(func(c *Config) *int64 { return &c.QuotaBytes })},
	{Name: "auth-token", Default: "simple", Usage: "Token type: simple, or jwt with options, such as jwt,pub-key=app.rsa.pub,priv-key=app.rsa,sign-method=RS512,ttl=10m.",
		value: text(func(c *Config) *string { return &c.AuthToken })},
	{Name: "auth-token-ttl", Kind: Uint, Default: "300", Usage: "Time (in seconds) after which an unused simple token expires.",
		value: numberOrDefault(func(c *Config) *uint { return &c.AuthTokenTTL }, 31)},
	{Name: "bcrypt-cost", Kind: Uint, Default: "10", Usage: "bcrypt cost for hashing new passwords, from 4 to 31.",
		value: numberOrDefault(func(c *Config) *uint { return &c.BcryptCost }, 8)},

	// Joining: our own flags.
	{Name: "join", Kind: List, Usage: "Client URLs of a running cluster. On an empty data directory, the node adds itself as a member, and ignores --initial-cluster.",
		value: endpoints(func(c *Config) *[]url.URL { return &c.Join.Endpoints })},
	{Name: "join-cacert", Usage: "CA bundle that verifies the certificates of --join (default: --trusted-ca-file).",
		value: text(func(c *Config) *string { return &c.Join.TLS.TrustedCAFile })},
	{Name: "join-cert", Usage: "TLS client certificate for --join (default: --client-cert-file or --cert-file).",
		value: text(func(c *Config) *string { return &c.Join.TLS.CertFile })},
	{Name: "join-key", Usage: "Key of --join-cert.",
		value: text(func(c *Config) *string { return &c.Join.TLS.KeyFile })},
	{Name: "join-insecure-skip-tls-verify", Kind: Bool, Default: "false", Usage: "Do not verify the certificates of --join.",
		value: boolean(func(c *Config) *bool { return &c.Join.TLS.InsecureSkipVerify })},
	{Name: "join-user", secret: true, Usage: "NAME[:PASSWORD] of a user with the role braid-join or root, for --join.",
		value: text(func(c *Config) *string { return &c.Join.User })},
	{Name: "join-password", secret: true, Usage: "Password of --join-user. Prefer the variable or the file to the command line.",
		value: text(func(c *Config) *string { return &c.Join.Password })},
	{Name: "join-password-file", Usage: "File with the password of --join-user.",
		value: text(func(c *Config) *string { return &c.Join.PasswordFile })},
	{Name: "join-after-removal", Kind: Bool, Default: "false", Usage: "Join although the cluster has removed a member with this --name.",
		value: boolean(func(c *Config) *bool { return &c.Join.AfterRemoval })},

	// Discovery.
	{Name: "discovery-srv", Usage: "DNS domain whose SRV records list the initial cluster.",
		value: text(func(c *Config) *string { return &c.Discovery.Domain })},
	{Name: "discovery-srv-name", Usage: "Suffix of the SRV service name, to tell clusters in one domain apart.",
		value: text(func(c *Config) *string { return &c.Discovery.ServiceName })},
	{Name: "discovery-endpoints", Kind: List, Usage: "Client URLs of the etcd or Braid cluster that acts as the v3 discovery service.",
		value: list(func(c *Config) *[]string { return &c.Discovery.Endpoints })},
	{Name: "discovery-token", Usage: "Token that identifies the new cluster in the discovery service.",
		value: text(func(c *Config) *string { return &c.Discovery.Token })},
	{Name: "discovery-dial-timeout", Kind: Duration, Default: "2s", Usage: "Timeout for connecting to the discovery service.",
		value: duration(func(c *Config) *time.Duration { return &c.Discovery.DialTimeout })},
	{Name: "discovery-request-timeout", Kind: Duration, Default: "5s", Usage: "Timeout of each request to the discovery service.",
		value: duration(func(c *Config) *time.Duration { return &c.Discovery.RequestTimeout })},
	{Name: "discovery-keepalive-time", Kind: Duration, Default: "2s", Usage: "Interval of keepalive pings to the discovery service (0 to disable).",
		value: interval(func(c *Config) *time.Duration { return &c.Discovery.KeepAliveTime })},
	{Name: "discovery-keepalive-timeout", Kind: Duration, Default: "6s", Usage: "Timeout of keepalive pings to the discovery service.",
		value: interval(func(c *Config) *time.Duration { return &c.Discovery.KeepAliveTimeout })},
	{Name: "discovery-insecure-transport", Kind: Bool, Default: "true", Usage: "Allow connecting to the discovery service without TLS.",
		value: inverted(func(c *Config) *bool { return &c.Discovery.RequireTLS })},
	{Name: "discovery-insecure-skip-tls-verify", Kind: Bool, Default: "false", Usage: "Do not verify the discovery service's certificate. For testing only.",
		value: boolean(func(c *Config) *bool { return &c.Discovery.SkipTLSVerify })},
	{Name: "discovery-cert", Usage: "Path to the TLS client certificate for the discovery service.",
		value: text(func(c *Config) *string { return &c.Discovery.Cert })},
	{Name: "discovery-key", Usage: "Path to the key of --discovery-cert.",
		value: text(func(c *Config) *string { return &c.Discovery.Key })},
	{Name: "discovery-cacert", Usage: "Path to the CA bundle that verifies the discovery service.",
		value: text(func(c *Config) *string { return &c.Discovery.CACert })},
	{Name: "discovery-user", secret: true, Usage: "USER[:PASSWORD] for the discovery service.",
		value: text(func(c *Config) *string { return &c.Discovery.User })},
	{Name: "discovery-password", secret: true, Usage: "Password of --discovery-user.",
		value: text(func(c *Config) *string { return &c.Discovery.Password })},

	// Tracing.
	{Name: "enable-distributed-tracing", Kind: Bool, Default: "false", Usage: "Export client requests and their stages as OpenTelemetry spans.",
		value: boolean(func(c *Config) *bool { return &c.EnableTracing })},
	{Name: "distributed-tracing-address", Default: "localhost:4317", Usage: "HOST:PORT of an OTLP gRPC collector.",
		value: text(func(c *Config) *string { return &c.TracingAddress })},
	{Name: "distributed-tracing-service-name", Default: "etcd", Usage: "Service name in traces; the same on all members.",
		value: text(func(c *Config) *string { return &c.TracingServiceName })},
	{Name: "distributed-tracing-instance-id", Usage: "Service instance id in traces; different on each member.",
		value: text(func(c *Config) *string { return &c.TracingInstanceID })},
	{Name: "distributed-tracing-sampling-rate", Kind: Int, Default: "0", Usage: "Sampled requests per million. A request with a trace context follows its caller's decision instead.",
		value: integer(func(c *Config) *int64 { return &c.TracingSamplingRate })},

	// Accepted without effect.
	{Name: "warning-apply-duration", Kind: Duration, Default: "100ms", Fate: Inert, Why: "--warning-unary-request-duration logs the apply time of slow requests",
		Usage: "Time after which an apply is reported as slow."},
	{Name: "snapshot-count", Kind: Uint, Default: "10000", Fate: Inert, Why: whySnapshots, Usage: "Committed transactions that trigger a snapshot."},
	{Name: "snapshot-catchup-entries", Kind: Uint, Default: "5000", Fate: Inert, Why: whySnapshots, Usage: "Entries kept for a slow follower."},
	{Name: "max-snapshots", Kind: Uint, Default: "5", Fate: Inert, Why: whySnapshots, note: deprecated("--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8."), Usage: "Snapshot files to retain."},
	{Name: "max-wals", Kind: Uint, Default: "5", Fate: Inert, Why: "WAL segments are recycled", Usage: "WAL files to retain."},
	{Name: "backend-bbolt-freelist-type", Fate: Inert, Why: whyBolt, Usage: "Freelist type of bbolt."},
	{Name: "backend-batch-interval", Kind: Duration, Default: "0s", Fate: Inert, Why: whyBolt, Usage: "Time before a backend commit."},
	{Name: "backend-batch-limit", Kind: Int, Default: "0", Fate: Inert, Why: whyBolt, Usage: "Operations before a backend commit."},
	{Name: "bootstrap-defrag-threshold-megabytes", Kind: Uint, Default: "0", Fate: Inert, Why: whyBolt, Usage: "Defragment at start."},
	{Name: "memory-mlock", Kind: Bool, Default: "false", Fate: Inert, Why: whyBolt, Usage: "Keep the database in RAM."},
	{Name: "compaction-batch-limit", Kind: Int, Default: "0", Fate: Inert, Why: "MVCC garbage collection is throttled automatically", Usage: "Revisions deleted per compaction batch."},
	{Name: "compaction-sleep-interval", Kind: Duration, Default: "0s", Fate: Inert, Why: "MVCC garbage collection is throttled automatically", Usage: "Pause between compaction batches."},
	{Name: "downgrade-check-time", Kind: Duration, Default: "5s", Fate: Inert, Why: whyDowngrade, Usage: "Interval of downgrade checks."},
	{Name: "raft-read-timeout", Kind: Duration, Default: "5s", Fate: Inert, Why: "peers use gRPC streams with their own keepalive", Usage: "Read timeout of peer connections."},
	{Name: "raft-write-timeout", Kind: Duration, Default: "5s", Fate: Inert, Why: "peers use gRPC streams with their own keepalive", Usage: "Write timeout of peer connections."},
	{Name: "v2-deprecation", Default: "write-only-drop-data", enforced: "write-only", Fate: Inert, choices: []string{"write-only", "write-only-skip-check", "write-only-drop-data", "gone"}, Why: "there is no v2 store",
		note: deprecated("--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user input."), Usage: "Stage of the v2 store's removal."},
	{Name: "discovery-fallback", Default: "exit", Fate: Inert, choices: []string{"exit", "proxy"}, Why: "a node always exits when discovery fails", Usage: "Action when discovery fails: exit or proxy."},

	// Names that etcd itself accepts and ignores.
	{Name: "cluster-active-size", Fate: Inert, Why: whyOldName},
	{Name: "cluster-remove-delay", Fate: Inert, Why: whyOldName},
	{Name: "cluster-sync-interval", Fate: Inert, Why: whyOldName},
	{Name: "config", Fate: Inert, Why: whyOldName},
	{Name: "force", Fate: Inert, Why: whyOldName},
	{Name: "max-result-buffer", Fate: Inert, Why: whyOldName},
	{Name: "max-retry-attempts", Fate: Inert, Why: whyOldName},
	{Name: "peer-heartbeat-interval", Fate: Inert, Why: whyOldName},
	{Name: "peer-election-timeout", Fate: Inert, Why: whyOldName},
	{Name: "retry-interval", Fate: Inert, Why: whyOldName},
	{Name: "snapshot", Fate: Inert, Why: whyOldName},
	{Name: "v", Fate: Inert, Why: whyOldName},
	{Name: "vv", Fate: Inert, Why: whyOldName},
	{Name: "test.coverprofile", Fate: Inert, Why: whyOldName},
	{Name: "test.outputdir", Fate: Inert, Why: whyOldName},

	// Handled by Parse itself.
	{Name: "config-file", Usage: "Path to a YAML file with flag names as keys. When given, other flags and environment variables are ignored, and --join is refused unless the file has it too."},
	{Name: "version", Kind: Bool, Default: "false", Usage: "Print the version and exit."},
}

// allFlags is Table followed by legacyFlags.
var allFlags = func() (all []*Flag) {
	for _, table := range [][]Flag{Table, legacyFlags} {
		for i := range table {
			all = append(all, &table[i])
		}
	}
	return all
}()

var byName = func() map[string]*Flag {
	m := make(map[string]*Flag, len(allFlags))
	for _, f := range allFlags {
		m[f.Name] = f
	}
	return m
}()

// Lookup returns the flag of that name, nil when there is none.
func Lookup(name string) *Flag { return byName[name] }

// tableDefaults applies the default of every row to an empty Config.
func tableDefaults() *Config {
	c := &Config{}
	for i := range Table {
		f := &Table[i]
		if f.value == nil || f.Default == "" {
			continue
		}
		if err := f.value.set(c, f.Default); err != nil {
			panic("config: bad default of --" + f.Name + ": " + err.Error()) // a test walks the table
		}
	}
	return c
}
