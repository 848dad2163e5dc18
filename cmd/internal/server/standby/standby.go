// Package standby runs a cluster that copies and follows a source, and promotes it. See docs/design/following.md.
//
// The replicated state is one setting, standbypb.State, so every change of it is a compare-and-swap that also voids the
// imports in flight. The leader runs a follower. Any member can run a cut-over, and every member guards its gateway.
package standby

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/rpc/standbypb"
	"braid/gateway/auth"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region"
)

// Replica is the local replica of the single group.
type Replica interface {
	Write(*region.Write)
	Applied() region.Position
	WaitRevision(context.Context, mvcc.Revision) error
	Leading() bool
}

// Cluster is the placement machine, as the local node reaches it.
type Cluster interface {
	// Directory is nil until the node knows the settings.
	Directory() *order.Directory
	Mark() pdpb.Mark
	MultiGroup() bool
	Compact(ctx context.Context, rev int64, hash pdpb.CompactHash) (mvcc.Revision, error)
	Pin() (release func())
}

// Config is what a Service needs from its node.
type Config struct {
	ClusterID uint64
	// Source has no endpoints on a node without --standby-of.
	Source changes.Config
	// SourceError is why Source is incomplete. It matters only until the promotion.
	SourceError error
	// SingleGroup keeps the cluster in single-group mode if this node promotes it.
	SingleGroup bool
	// AcceptOutdatedUsers makes this member serve, and promote by force, with users that the source no longer has.
	AcceptOutdatedUsers bool
	// Scratch holds snapshots and the spool.
	Scratch changes.Scratch

	Settings auth.Settings
	Cluster  Cluster
	Engine   mvcc.Reader
	// Keys estimates the number of keys.
	Keys func() int64
	// Replica returns nil while there is no initialized replica.
	Replica func() Replica
	// CheckRoot authorizes a call by the current users.
	CheckRoot func(context.Context) error
	// Room returns an error while the cluster must not grow.
	Room    func() error
	Convert func(context.Context) (bool, error)
	Peers   *peercall.Endpoint
	Leader  func() raftid.StoreID

	RequestTimeout time.Duration
	Registry       prometheus.Registerer
	Logger         *zap.Logger
}

// Service is the standby of one node. In a cluster that is no standby, it does nothing.
type Service struct {
	standbypb.UnimplementedStandbyServer
	cfg   Config
	store store
	lag   lag

	// writable is set for good once the local settings show that clients may write.
	writable atomic.Bool
	held     atomic.Int64 // requests that wait for a cut-over
	follower atomic.Pointer[follower]
	polled   atomic.Pointer[poll]
	// firstPoll is closed once this member has tried to reach the source, or knows that it will not.
	firstPoll chan struct{}
	// failedLoads belongs to Run.
	failedLoads int

	mu         sync.Mutex
	watches    context.Context
	endWatches context.CancelCauseFunc
	access     access                   // under which the open watches were admitted
	leads      map[pdpb.RegionID]func() // start the lease timers, once writable
}

// New also registers the handler for peers, and the metrics.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, store: store{cfg.Settings, cfg.RequestTimeout}, leads: map[pdpb.RegionID]func(){}, firstPoll: make(chan struct{})}
	s.polled.Store(&poll{})
	s.lag.currentAt = time.Now()
	s.watches, s.endWatches = context.WithCancelCause(context.Background())
	statusCall.Handle(cfg.Peers, s.serveStatus)
	cfg.Registry.MustRegister(collector{s})
	return s
}

// Register adds the service to the client port.
func (s *Service) Register(r grpc.ServiceRegistrar) { standbypb.RegisterStandbyServer(r, s) }

// InitialSettings are those of a new standby.
func InitialSettings() ([]pdpb.Setting, error) {
	setting, err := (&standbypb.State{Phase: standbypb.Phase_LOADING}).Setting()
	return []pdpb.Setting{setting}, err
}

// CheckFlags compares --standby-of with the cluster, once the node knows its settings.
func (s *Service) CheckFlags() error {
	s.DirectoryChanged()
	v, err := s.store.local()
	switch given := len(s.cfg.Source.Endpoints) > 0 || s.cfg.SourceError != nil; {
	case err != nil:
		return err
	case given && v.state == nil:
		return ErrNotNew
	case given && v.state.Writable():
		s.cfg.Logger.Warn("ignoring --standby-of: the cluster was promoted and is writable; remove the flag, or for a new standby use empty data directories")
	case !given && !v.state.Writable():
		s.cfg.Logger.Warn("the cluster is a standby, and cannot follow its source while this member leads: add --standby-of")
	default:
		return s.cfg.SourceError
	}
	return nil
}

// ErrNotNew refuses --standby-of for a cluster with data of its own.
var ErrNotNew = errors.New("--standby-of needs a new cluster on empty data directories, and this cluster is not a standby: remove the flag, or name another --data-dir")

const (
	// pollEvery is how often a member of a standby looks whether it leads.
	pollEvery = 50 * time.Millisecond
	// quietFor is how long a new cluster may take to raise its version before that is worth a warning.
	quietFor = 3 * time.Second
)

// Run follows the source while the local replica leads. It returns once the cluster is promoted and converted.
func (s *Service) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tasks.Go(func() { s.pollLeader(ctx) })
	tasks.Go(func() { s.pollSource(ctx) })
	tasks.Go(func() { s.superviseFence(ctx) })
	logged, began := "", time.Now()
	for task.Sleep(ctx, pollEvery) == nil {
		v, err := s.store.local()
		switch {
		case err != nil:
		case s.writable.Load() && (v.state == nil || v.state.SingleGroup || s.cfg.Cluster.MultiGroup()):
			return
		case !s.leading():
			continue
		case v.state.GetPhase() == standbypb.Phase_PROMOTED:
			err = s.convert(ctx, v.state) // the command that promoted may have been killed
		case v.state.GetPhase() == standbypb.Phase_FORCING:
			err = s.finishForce(ctx)
		case v.state.Follows():
			err = s.follow(ctx)
		}
		if err == nil || ctx.Err() != nil {
			continue
		}
		if s.lag.setProblem(err); err.Error() != logged && time.Since(began) > quietFor {
			logged = err.Error()
			s.cfg.Logger.Warn("standby failed to follow its source", zap.Error(err))
		}
		_ = task.Sleep(ctx, retryAfter) // the loop's condition sees the end of ctx
	}
}

func (s *Service) leading() bool {
	r := s.cfg.Replica()
	return r != nil && r.Leading()
}

func (s *Service) convert(ctx context.Context, state *standbypb.State) error {
	if state.SingleGroup {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	if _, err := s.cfg.Convert(ctx); err != nil {
		return fmt.Errorf("the cluster is promoted, but its conversion to multi-group mode is not confirmed: %w", err)
	}
	return nil
}

// openSource returns a source that the caller must close.
func (s *Service) openSource(state *standbypb.State) (*changes.Source, error) {
	if len(s.cfg.Source.Endpoints) == 0 {
		return nil, standbypb.Refusal(fmt.Sprintf("member %s was started without --standby-of", s.cfg.Peers.Self))
	}
	source, err := changes.Open(s.cfg.Source)
	if err == nil {
		source.Expect(state.SourceCluster)
	}
	return source, err
}

func (s *Service) spool() changes.SpoolOptions {
	return changes.SpoolOptions{Dir: s.cfg.Scratch.Dir, Free: s.cfg.Scratch.Free}
}
