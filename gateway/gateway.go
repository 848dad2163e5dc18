// Package gateway speaks etcd's v3 API to clients: its gRPC services, its JSON mapping, its health
// pages and its metrics, on one port as etcd does.
//
// It is the edge and nothing else. It checks what can be checked without data, measures and limits,
// fills in headers and gives every error etcd's code and text; what a request does is decided by
// the KV it is given (the router), and what the cluster looks like by the Cluster it is given (the
// node). It holds no data and knows nothing of regions.
//
// Its life: New builds the services; Serve runs them on a listener, as often as there are
// listeners; Stop ends everything that Serve started and waits for it. Requests run on gRPC's own
// goroutines. The only state that changes is in the limits and the metrics.
package gateway

import (
	"context"
	"errors"
	"math"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"braid/gateway/auth"
	"braid/gateway/internal/denied"
	"braid/internal/background"
	"braid/internal/export"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/router"
	"braid/watchsvc"
)

// KV executes requests that have passed the static checks. *router.Router is one. Responses carry
// headers with nothing but the revision.
type KV interface {
	Range(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error)
	RangeStream(ctx context.Context, req *pb.RangeRequest, send func(*pb.RangeResponse) error) error
	Put(ctx context.Context, req *pb.PutRequest) (*pb.PutResponse, error)
	DeleteRange(ctx context.Context, req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error)
	Txn(ctx context.Context, req *pb.TxnRequest) (*pb.TxnResponse, error)
	Compact(ctx context.Context, req *pb.CompactionRequest) (*pb.CompactionResponse, error)
	HashKV(ctx context.Context, rev int64) (router.KVHash, error)
	Export(ctx context.Context, to export.Receiver, o router.ExportOptions) error
	// RegionOf names the region of a key.
	RegionOf(key []byte) pdpb.RegionID
	// SearchLeaseKeys finds some of the keys of leases without reading all of them.
	SearchLeaseKeys(ctx context.Context, q router.LeaseKeySearch) error
	// LeaseAttachedAt returns a revision that includes the keys which were attached to a lease through this node.
	LeaseAttachedAt(lease int64) mvcc.Revision
}

// Cluster is what the gateway needs to know of the node and its cluster. Only Members and MoveLeader may take
// time; the others answer from memory, from any goroutine. Where etcd means its one raft group,
// the placement group is meant here, as this node knows it.
type Cluster interface {
	ClusterID() uint64
	MemberID() uint64
	// Members lists the members; linearizable asks for a confirmed list.
	Members(ctx context.Context, linearizable bool) ([]*pb.Member, error)
	// Leader is the member that leads the placement group, 0 when unknown.
	Leader() uint64
	// MoveLeader has another member lead the placement group soon. ErrBadTransferee when it cannot.
	MoveLeader(ctx context.Context, to uint64) error
	RaftTerm() uint64
	RaftIndex() uint64
	RaftAppliedIndex() uint64
	// StatusIndexes returns the indexes for Status. Unlike those above, which describe only one of the member's groups,
	// they do not reach the leader's before the member has caught up.
	StatusIndexes() (committed, applied uint64)
	// Revision is the newest revision this node knows, CompactRevision the compaction floor.
	Revision() int64
	CompactRevision() int64
	// Scrub returns when this node has nothing any more of what was compacted before the call.
	Scrub(ctx context.Context) error
	// DBSize is the size of the data in bytes, logical ones, and how much of it is in use.
	DBSize() (total, inUse int64)
	// Keys is the number of keys of the replicas on this node.
	Keys() int64
	// DBSizeQuota is the limit of the total; 0 means none.
	DBSizeQuota() int64
	IsLearner() bool
	// ClusterVersion and StorageVersion look like "3.7.0"; empty while not decided.
	ClusterVersion() string
	StorageVersion() string
}

// ErrBadTransferee says that a member cannot lead the placement group.
var ErrBadTransferee = errors.New("gateway: no member that could lead")

// Services are the parts of a node that the gateway calls. All are required.
type Services struct {
	KV         KV
	Leases     Leases
	Watches    *watchsvc.Hub
	Auth       *auth.Store
	Cluster    Cluster
	Membership Membership
	Disk       Disk
	Health     Health
	Guard      Guard
	Limiter    Limiter

	// AwaitCollected waits until the member's size no longer counts compacted data that it can remove.
	AwaitCollected func(context.Context) error
	// ExportLocal exports the newest state that this member holds completely and returns its revision.
	// Snapshots use it when there is no quorum.
	ExportLocal func(context.Context, export.Begin, export.Receiver) (int64, error)
	// DiskHealth returns an error while the disk is stalled, which fails /health and /readyz.
	DiskHealth func() error
}

func (s *Services) complete() bool {
	return s.KV != nil && s.Leases != nil && s.Watches != nil && s.Auth != nil && s.Cluster != nil && s.Membership != nil &&
		s.Disk != nil && s.Health != nil && s.Guard != nil && s.Limiter != nil &&
		s.AwaitCollected != nil && s.ExportLocal != nil && s.DiskHealth != nil
}

// Config is what New needs; of the limits zero means the default.
type Config struct {
	Services
	Logger *zap.Logger // nil: none
	Audit  *zap.Logger // records changes and denials, and must not block; nil: none

	// KeyedMetrics are shown beside those of Registry. Optional.
	KeyedMetrics KeyedMetrics
	// Registry receives the metrics and is what /metrics shows. Nil: a new one.
	Registry *prometheus.Registry
	// Storage is registered with the gateway's own metrics. Nil: they stay zero.
	Storage *StorageMetrics
	// ExtensiveMetrics adds histograms of the handling time of every gRPC method.
	ExtensiveMetrics bool

	MaxRequestBytes      int    // of a write as etcd would propose it; default 1.5 MiB
	MaxTxnOps            int    // default 128
	MaxConcurrentStreams uint32 // per connection; default no limit
	// MaxInFlight and MaxInFlightBytes bound the requests that wait or are being executed, and the
	// bytes of the writes among them. Beyond, requests are refused with "too many requests".
	// Defaults 20,000 and 256 MiB.
	MaxInFlight      int
	MaxInFlightBytes int64
	Memory           MemoryLimits
	// RequestTimeout is the router's; health checks use it. Default 7 s.
	RequestTimeout time.Duration
	// WarnDuration is how long a unary request may take before it is logged. Default 300 ms.
	WarnDuration time.Duration
	// ObserveKV, if set, is called with the full method name and the result of each unary request of the KV service. It must
	// not block. The duration is zero for a request that was refused before it ran.
	ObserveKV func(method string, took time.Duration, err error)
	// ObserveKey, if set, is told of each admitted request of the KV service: its first key, and its wait. It must not block.
	ObserveKey func(key []byte, write bool, waited time.Duration)
	// Units, if set, is told of their costs.
	Units UnitMeter

	// ProgressNotifyInterval is how often a watcher that asked for it is told how far it is;
	// default 10 minutes, at least 100 ms. ElectionTimeout is the cluster's: a stream that
	// requires a leader ends after three without one. Default 1 s.
	ProgressNotifyInterval time.Duration
	ElectionTimeout        time.Duration

	// SnapshotDir returns where snapshots are made, in folders that are removed afterwards; the system's
	// temporary directory by default. SnapshotSpace says how many bytes they may take there; nil: enough.
	SnapshotDir   func() string
	SnapshotSpace func() (uint64, error)
	// Background, if set, paces the making of snapshots.
	Background *background.Budget
	// RegionReplicas, if set, returns the number of replicas per region, which snapshots record.
	RegionReplicas func() int
	// LiveBytes measures the whole cluster without its history, so that a snapshot that cannot fit writes nothing. Optional.
	LiveBytes func(context.Context) (int64, error)
	// StoredBytes is a cheap upper bound of LiveBytes, if one is known. Optional.
	StoredBytes func(context.Context) (bytes int64, known bool)
	// DataLost ends when the member's files have been deleted. It then serves only what saves its data. Optional.
	DataLost context.Context

	// ServerOptions are added to gRPC's, for keepalive parameters say.
	ServerOptions []grpc.ServerOption
	// Register adds further services to the client port, which only root may call while authentication is
	// enabled. May be nil.
	Register func(grpc.ServiceRegistrar)
	// RoleMethods has the built-in roles that may also call a method of those services, by its full name.
	RoleMethods map[string]auth.Roles
	// PrefixMethods are methods of those services that any user may call. Their handlers must call PermitScan.
	PrefixMethods []string
	// PasswordMethods are the full names of read-only methods of those services that also accept a password
	// (see WithPassword), because no token can be issued without a quorum.
	PasswordMethods []string
	// LocalMethods are further methods of those services that only show this node's view. Like PasswordMethods they
	// are authorized by its own copy of the users; all others need a quorum.
	LocalMethods []string
	// ConfirmedPages are the paths of StatusPage that read keys, and so need a quorum too.
	ConfirmedPages []string
	// StatusPage is served at /status/, only to root and the monitor role while authentication is enabled. May be nil.
	StatusPage http.Handler
	// Starting, if set, makes clients wait for Open. Until then only probes and StatusPage are served, the latter only while
	// Starting returns nil, which means that Auth knows the users well enough to authorize it.
	Starting func() error
	// Front, if set, is already accepting the connections.
	Front *Front

	DisableJSON bool // no /v3/ paths
	// ClientCertAuth says that certificates of clients name users, which requests by JSON cannot pass on.
	ClientCertAuth bool
	Pprof          bool // /debug/pprof/
	// Cmdline is the command line that /debug/vars and /debug/pprof/cmdline show to root. It must have no password.
	// The default is the program's name alone.
	Cmdline []string
	// HostWhitelist are the Host names that plain HTTP accepts; empty, or holding "*": any.
	HostWhitelist []string
	// AdvertisedURLs give the names under which anonymous plain HTTP may see keys and flags. See hostNames.
	AdvertisedURLs []string
	// CORS are the origins of other web pages that may call the JSON API; "*" stands for all.
	CORS []string
}

func (c *Config) fill() error {
	if !c.complete() {
		return errors.New("gateway: all of Config.Services are required")
	}
	if c.Logger == nil {
		c.Logger = zap.NewNop()
	}
	if c.Registry == nil {
		c.Registry = prometheus.NewRegistry()
	}
	if c.Storage == nil {
		c.Storage = NewStorageMetrics()
	}
	if c.MaxRequestBytes <= 0 {
		c.MaxRequestBytes = 1536 << 10
	}
	if c.MaxTxnOps <= 0 {
		c.MaxTxnOps = 128
	}
	if c.MaxConcurrentStreams == 0 {
		c.MaxConcurrentStreams = math.MaxUint32
	}
	if c.MaxInFlight <= 0 {
		c.MaxInFlight = 20_000
	}
	if c.MaxInFlightBytes <= 0 {
		c.MaxInFlightBytes = 256 << 20
	}
	if c.RequestTimeout <= 0 {
		c.RequestTimeout = 7 * time.Second
	}
	if c.WarnDuration <= 0 {
		c.WarnDuration = 300 * time.Millisecond
	}
	if c.SnapshotDir == nil {
		c.SnapshotDir = os.TempDir
	}
	if c.ProgressNotifyInterval <= 0 {
		c.ProgressNotifyInterval = progressIntervalDefault
	}
	c.ProgressNotifyInterval = max(c.ProgressNotifyInterval, progressIntervalMin)
	if c.ElectionTimeout <= 0 {
		c.ElectionTimeout = time.Second
	}
	return nil
}

// grpcOverheadBytes is what a message may be larger than the request limit, as in etcd.
const grpcOverheadBytes = 512 << 10

// streamWorkers are goroutines kept for requests: a new one for each request would grow its stack
// again each time. More requests than that at one time get goroutines of their own.
// With 256, a request under heavy load takes about a tenth more CPU.
const streamWorkers = 1024

// Server is the gateway of one node.
type Server struct {
	*Front
	cfg     Config
	header  header
	limits  *limits
	denied  denied.Cache
	metrics *metrics
	pages   http.Handler // metrics and health

	requests atomic.Int64 // for Served

	codec       countingCodec
	uploads     *uploads
	pools       pools
	transfers   transfers
	jsonTraffic sync.Map // of running JSON calls, by id
	jsonCalls   atomic.Uint64

	grpc       *grpc.Server
	rootOnly   []string // what the methods begin with that only root may call; fixed once served
	rpcs       *rpcMetrics
	streams    map[string]*rpcCounters // by full method; fixed once served
	health     *health.Server
	loss       dataLoss
	http       *http.Server
	routes     *http.ServeMux
	origins    origins
	hostNames  hostNames
	json       *grpc.ClientConn
	locks      *lockServices
	serving    sync.WaitGroup // the two servers above, and who looks for a leader
	stopping   chan struct{}  // closed when Stop begins: watches end
	receivers  sync.WaitGroup // of watch streams
	leaderless leaderless
	snapshots  snapshotPlaces
	ranges     rangeStreams
	stale      *staleTokens
	scans      sync.Map // the channel Scan.running, by scanTurn
}

// New builds a gateway. It accepts nothing yet; Stop must be called in the end.
func New(cfg Config) (*Server, error) {
	if err := checkGRPC(); err != nil {
		return nil, err
	}
	if err := cfg.fill(); err != nil {
		return nil, err
	}
	s := &Server{
		cfg:       cfg,
		header:    header{cluster: cfg.Cluster},
		limits:    newLimits(&cfg),
		uploads:   newUploads(&cfg),
		streams:   map[string]*rpcCounters{},
		stopping:  make(chan struct{}),
		snapshots: snapshotPlaces{making: make(chan struct{}, snapshotsMax)},
		ranges:    rangeStreams{turnstile: newTurnstile()},
		stale:     newStaleTokens(),
	}
	s.pools = newPools(&cfg, s.uploads.pool)
	var err error
	if s.metrics, err = newMetrics(&cfg, s.limits); err != nil {
		return nil, err
	}
	s.registerMemoryMetrics()
	if err := s.buildGRPC(); err != nil {
		return nil, err
	}
	if err := s.buildHTTP(); err != nil {
		return nil, err
	}
	if s.Front = cfg.Front; s.Front == nil {
		s.Front = NewFront(cfg.Logger, cfg.HostWhitelist)
	}
	s.serving.Go(func() { s.serveOn("grpc", s.grpc.Serve(s.grpcConns)) })
	s.serving.Go(func() { s.serveOn("http", s.http.Serve(s.httpConns)) })
	s.attach(s)
	if cfg.Starting == nil {
		s.Open()
	}
	return s, nil
}

func (s *Server) buildGRPC() error {
	var err error
	if s.rpcs, err = newRPCMetrics(&s.cfg); err != nil {
		return err
	}
	s.codec = newCountingCodec(s.metrics)
	opts := []grpc.ServerOption{
		grpc.Creds(connCredentials{s}),
		grpc.ForceServerCodecV2(s.codec),
		grpc.MaxRecvMsgSize(s.messageBytesMax()),
		grpc.MaxSendMsgSize(math.MaxInt32),
		grpc.MaxConcurrentStreams(s.cfg.MaxConcurrentStreams),
		grpc.ChainStreamInterceptor(s.serveStream),
		grpc.UnknownServiceHandler(unknownService),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.StaticStreamWindowSize(int32(s.uploads.window)),
		grpc.StaticConnWindowSize(connWindowBytes),
	}
	s.grpc = grpc.NewServer(append(opts, s.cfg.ServerOptions...)...)

	services := registrar{s: s}
	pb.RegisterKVServer(services, &kvServer{s: s})
	pb.RegisterMaintenanceServer(services, &maintenanceServer{s: s})
	pb.RegisterClusterServer(services, &clusterServer{s: s})
	pb.RegisterWatchServer(services, &watchServer{s: s})
	pb.RegisterLeaseServer(services, newLeaseServer(s))
	if err := s.registerLocks(services); err != nil {
		return err
	}
	pb.RegisterAuthServer(services, authServer{s: s})
	s.loss = dataLoss{s.cfg.DataLost, s.isRootOnly}
	s.health = health.NewServer()
	healthpb.RegisterHealthServer(services, s.health)
	if s.cfg.Register != nil {
		s.cfg.Register(registrar{s: s, rootOnly: true})
	}
	return nil
}

// serveOn reports the end of one of the two servers, which is expected only after Stop.
func (s *Front) serveOn(what string, err error) {
	if err == nil || errors.Is(err, http.ErrServerClosed) || errors.Is(err, grpc.ErrServerStopped) || errors.Is(err, net.ErrClosed) {
		return
	}
	s.log.Error("client server stopped unexpectedly", zap.String("server", what), zap.Error(err))
}

// Stop ends serving: no new connections, then a wait for requests in progress until ctx ends, then
// an end to whatever is left. It returns when everything the gateway started has ended, and may be
// called more than once.
func (s *Server) Stop(ctx context.Context) {
	s.health.Shutdown()
	if !s.stopAccepting() {
		s.serving.Wait()
		s.receivers.Wait()
		return
	}
	// A watch has no end of its own to wait for; its client goes on elsewhere. So does who waits for
	// a lock.
	close(s.stopping)
	var wg sync.WaitGroup
	wg.Go(func() { s.locks.stop(ctx) })
	wg.Go(func() { s.Front.Close(ctx) })
	wg.Go(func() {
		if err := s.http.Shutdown(ctx); err != nil {
			s.http.Close()
		}
	})
	// The JSON gateway's own connection would keep the graceful stop waiting while HTTP
	// requests that use it are being finished, so it goes after them.
	wg.Wait()
	if s.json != nil {
		s.json.Close()
	}
	ended := make(chan struct{})
	wg.Go(func() {
		s.grpc.GracefulStop()
		close(ended)
	})
	select {
	case <-ended:
	case <-ctx.Done():
		s.grpc.Stop()
	}
	wg.Wait()
	s.serving.Wait()
	s.receivers.Wait()
}
