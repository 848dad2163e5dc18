// Package config turns etcd's command line, environment and YAML file into one flat Config that
// the node is assembled from.
//
// Every flag of etcd 3.7.5 and every flag of our own is one row of the table in table.go, with its
// type, default, usage and fate: implemented, inert (accepted with a warning, it has no meaning
// here) or later (refused until it is built, because ignoring it would break a promise). Parsing,
// the environment, the file, the help text and the dump at start all walk that table, so a flag
// cannot exist in one of them only.
//
// Life: Parse reads the sources, Fill completes the zero values, Validate reports everything that
// is wrong, Prepare creates self-signed certificates and fixes the TLS settings; after that the
// Config is read-only and may be shared. The package starts nothing and opens no socket.
package config

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"reflect"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.uber.org/zap"

	"braid/cmd/internal/base/autocompact"
	"braid/cmd/internal/base/trust"
)

// States of --initial-cluster-state.
const (
	ClusterNew      = "new"
	ClusterExisting = "existing"
)

// Values of --region-leaders.
const (
	LeadersTogether = "together"
	LeadersApart    = "apart"
)

// Config is everything a node is started with. A zero number, string or list means its default,
// which Fill sets; every boolean is false by default. Nobody changes a Config after Prepare.
type Config struct {
	// Member.
	Name                 string
	DataDir              string // "" is <Name>.braid in the working directory
	WALDir               string // "" keeps the WAL in DataDir
	ListenPeerURLs       []url.URL
	ListenClientURLs     []url.URL
	ListenClientHTTPURLs []url.URL // empty: HTTP on ListenClientURLs, which otherwise speak gRPC only
	ListenMetricsURLs    []url.URL // empty: metrics and health only on the client URLs
	HeartbeatMs          uint
	ElectionMs           uint
	MaxTxnOps            uint // per branch of a transaction
	DiskHeadroomBytes    int64
	QuotaBytes           int64
	AuthToken            string
	AuthTokenTTL         uint // seconds
	BcryptCost           uint
	MaxRequestBytes      uint // of one marshalled request
	MaxConcurrentStreams uint32
	SocketOpts           transport.SocketOpts

	// gRPC keepalive on the client URLs; 0 is the default, a negative interval or timeout
	// (written as 0 on the command line) switches it off.
	GRPCKeepAliveMinTime  time.Duration
	GRPCKeepAliveInterval time.Duration
	GRPCKeepAliveTimeout  time.Duration

	// Cluster.
	InitialAdvertisePeerURLs []url.URL
	AdvertiseClientURLs      []url.URL
	InitialCluster           types.URLsMap // nil: this member alone, unless Discovery is enabled
	Discovery                Discovery
	Join                     Join // takes the place of the other ways to find the cluster
	InitialClusterToken      string
	InitialClusterState      string
	FeatureGates             map[string]bool // those that were set; see PeerLocalAddr
	// DisableStrictReconfigCheck allows member changes that would leave the cluster without a live quorum.
	DisableStrictReconfigCheck bool
	// LearnerLimit is --max-learners, negative for none. Read it through MaxLearners.
	LearnerLimit int64
	// HoldClusterVersion keeps this member from agreeing to a higher cluster version (V2).
	HoldClusterVersion bool
	// ForceNewCluster removes all other members at start (U1).
	ForceNewCluster bool
	// SupersedeRunning lets a recovered member start although the old cluster has a leader.
	SupersedeRunning bool
	// AdmitMembers each admit one start of a member that no other member can dial. That member logs the value.
	AdmitMembers []string

	// Regions.
	RegionReplicas int      // voters per region: 3, 5 or 7
	SplitKeys      [][]byte // strictly ascending; used by the first start of a new store only
	// RegionSplitBytes is the size on the disk above which a region is split; negative for never (written as 0
	// on the command line).
	RegionSplitBytes int64
	// RegionSnapshotRate is in bytes per second and direction; negative for unlimited.
	RegionSnapshotRate int64
	// MemoryBudgetBytes and BlockCacheBytes are chosen automatically if 0.
	MemoryBudgetBytes int64
	BlockCacheBytes   int64
	// RegionLeaders is LeadersTogether or LeadersApart.
	RegionLeaders string
	// Zone is this node's failure domain, or empty.
	Zone string
	// ExpectZone says that the node was meant to get a Zone.
	ExpectZone bool
	// LastChoice says that this node should lead only if no other can.
	LastChoice bool
	// StoreRepairAfter is how long a store is unreachable before its replicas are replaced; negative for never.
	StoreRepairAfter time.Duration
	SingleGroup      bool
	Standby          Standby

	// TLS.
	ClientTLS              transport.TLSInfo
	PeerTLS                transport.TLSInfo
	ClientAutoTLS          bool
	PeerAutoTLS            bool
	SelfSignedCertValidity uint // years
	CipherSuites           []string
	TLSMinVersion          string
	TLSMaxVersion          string

	// Logging.
	Logger            string
	LogLevel          string
	LogFormat         string
	LogOutputs        []string
	EnableLogRotation bool
	LogRotationJSON   string
	AuditLog          string

	// Serving.
	EnablePprof        bool
	Metrics            string // "basic" or "extensive"
	MetricsOmitTenants bool   // no label names a key prefix, even for root
	MetricsShowTenants bool   // labels name key prefixes for every caller
	DisableJSON        bool   // no JSON mapping below /v3/
	// HostWhitelist restricts plain HTTP, unless it is empty or holds "*".
	HostWhitelist []string
	// CORS are the origins of the web pages that may call the JSON API; "*" stands for all.
	CORS []string
	// WarnUnaryRequest is how long a unary request may take before it is logged.
	WarnUnaryRequest time.Duration
	// CorruptCheckTime and CompactHashCheckTime space the comparisons of replicas.
	CorruptCheckTime, CompactHashCheckTime time.Duration

	// WatchProgressNotifyInterval is how often watchers that ask for it are told how far they are;
	// 0 is etcd's default.
	WatchProgressNotifyInterval time.Duration
	// AutoCompactionMode and AutoCompactionRetention are the flags as given; AutoCompaction reads them.
	AutoCompactionMode      string
	AutoCompactionRetention string

	// UnsafeNoFsync skips every sync of the log: for tests on slow disks; a crash of the machine
	// may lose acknowledged writes.
	UnsafeNoFsync bool
	// TimerSlack is how late the kernel may wake this process's threads; not positive: as inherited.
	TimerSlack time.Duration

	// Tracing. The rate counts sampled requests per SamplingRateMax.
	EnableTracing                                         bool
	TracingAddress, TracingServiceName, TracingInstanceID string
	TracingSamplingRate                                   int64

	log        *zap.Logger                 // set by Prepare
	dryRun     bool                        // set by DryRun
	logDropped *atomic.Uint64              // set by BuildLogger
	generated  struct{ client, peer bool } // the certificates that Prepare made
	clientCAs  *trust.UsedCAs              // set by Prepare
	tlsFiles   *trust.Files                // set by Prepare

	// RegionReplicasGiven says that RegionReplicas is the user's choice, and not the default.
	RegionReplicasGiven bool
	// Misread describes the settings that may not be in force as they were meant. See CheckUnderstood.
	Misread []string
	// Inert holds the flags that were given but mean nothing here, by name.
	Inert map[string]string
}

// SamplingRateMax is the rate at which every request is traced.
const SamplingRateMax = 1_000_000

// Default returns the configuration of a single node without any flag.
func Default() *Config {
	c := &Config{}
	c.Fill()
	return c
}

// Fill sets what is zero to its default. AdvertiseClientURLs is filled in only when
// ListenClientURLs was zero too: listening elsewhere without saying what to advertise is an error
// that Validate reports, as in etcd.
func (c *Config) Fill() {
	listenGiven := len(c.ListenClientURLs) > 0
	d := tableDefaults()
	cv, dv := reflect.ValueOf(c).Elem(), reflect.ValueOf(d).Elem()
	for i := range cv.NumField() {
		f := cv.Field(i)
		if !f.CanSet() || f.Kind() == reflect.Bool || f.Kind() == reflect.Struct || !f.IsZero() {
			continue
		}
		if listenGiven && cv.Type().Field(i).Name == "AdvertiseClientURLs" {
			continue
		}
		f.Set(dv.Field(i))
	}
	c.adoptDefaultHost()
	addSchemes(c.Standby.Source, c.Standby.TLS)
	addSchemes(c.Join.Endpoints, c.JoinTLS())
	if c.DataDir == "" {
		c.DataDir = c.Name + ".braid"
	}
	c.Discovery.DialTimeout = cmp.Or(c.Discovery.DialTimeout, d.Discovery.DialTimeout)
	c.Discovery.RequestTimeout = cmp.Or(c.Discovery.RequestTimeout, d.Discovery.RequestTimeout)
	c.Discovery.KeepAliveTime = cmp.Or(c.Discovery.KeepAliveTime, d.Discovery.KeepAliveTime)
	c.Discovery.KeepAliveTimeout = cmp.Or(c.Discovery.KeepAliveTimeout, d.Discovery.KeepAliveTimeout)
	if c.InitialCluster == nil && !c.Discovery.Enabled() {
		c.InitialCluster = types.URLsMap{c.Name: append(types.URLs(nil), c.InitialAdvertisePeerURLs...)}
	}
}

// adoptDefaultHost replaces an advertised "localhost" by the machine's own address when the node
// listens on every address, as etcd does: other nodes could not reach it otherwise.
func (c *Config) adoptDefaultHost() {
	adopt := func(advertise, listen []url.URL, def string) {
		if len(advertise) != 1 || len(listen) == 0 || advertise[0].String() != def ||
			listen[0].Hostname() != "0.0.0.0" {
			return
		}
		if host := outboundHost(); host != "" {
			advertise[0].Host = net.JoinHostPort(host, listen[0].Port())
		}
	}
	adopt(c.InitialAdvertisePeerURLs, c.ListenPeerURLs, defaultPeerURL)
	adopt(c.AdvertiseClientURLs, c.ListenClientURLs, defaultClientURL)
}

// outboundHost returns the source address of the default route, "" when there is none. Connecting
// a datagram socket only asks the routing table; nothing is sent.
func outboundHost() string {
	conn, err := net.Dial("udp4", "192.0.2.1:9") // TEST-NET-1, never assigned
	if err != nil {
		return ""
	}
	defer conn.Close()
	if a, ok := conn.LocalAddr().(*net.UDPAddr); ok {
		return a.IP.String()
	}
	return ""
}

// Log is the logger that Prepare was given; before that, one that discards everything.
func (c *Config) Log() *zap.Logger {
	if c.log == nil {
		return zap.NewNop()
	}
	return c.log
}

// ElectionTimeout is --election-timeout.
func (c *Config) ElectionTimeout() time.Duration {
	return time.Duration(c.ElectionMs) * time.Millisecond
}

// HeartbeatInterval is --heartbeat-interval.
func (c *Config) HeartbeatInterval() time.Duration {
	return time.Duration(c.HeartbeatMs) * time.Millisecond
}

// ElectionTicks is the election timeout in heartbeats.
func (c *Config) ElectionTicks() int { return int(c.ElectionMs / c.HeartbeatMs) }

// MaxLearners is the number of learner members that the cluster may have.
func (c *Config) MaxLearners() int { return int(max(c.LearnerLimit, 0)) }

// NewCluster says whether the node may create a store in an empty data directory.
func (c *Config) NewCluster() bool { return c.InitialClusterState == ClusterNew && !c.Join.Enabled() }

// String prints every flag that has a meaning, in the order of the table, in one line.
func (c *Config) String() string {
	var b strings.Builder
	for _, f := range Table {
		if f.Fate != Implemented || f.value == nil {
			continue
		}
		if b.Len() > 0 {
			b.WriteByte(' ')
		}
		v := f.loggable(f.value.get(c))
		if v == "" || strings.ContainsAny(v, " \"") {
			v = fmt.Sprintf("%q", v)
		}
		b.WriteString(f.Name + "=" + v)
	}
	return b.String()
}

// Fields is String as log fields, followed by the inert flags that were given.
func (c *Config) Fields() []zap.Field {
	var fs []zap.Field
	for _, f := range Table {
		switch {
		case f.Fate == Implemented && f.value != nil:
			fs = append(fs, f.field(f.value.get(c)))
		case f.Fate == Inert:
			if v, ok := c.Inert[f.Name]; ok {
				fs = append(fs, f.field(v))
			}
		}
	}
	return fs
}

// AutoCompaction is when the store compacts itself.
func (c *Config) AutoCompaction() (autocompact.Policy, error) {
	return autocompact.Parse(c.AutoCompactionMode, c.AutoCompactionRetention)
}
