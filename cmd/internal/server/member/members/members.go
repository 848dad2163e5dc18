// Package members carries out membership requests, replica moves and the scheduler's decisions on a running node.
//
// It is the shell around packages membership and placement, which make all decisions. A request is checked on the
// node that receives it, is ordered as an intent in the member table, and outlives its call. Run executes the
// planner's steps while this node leads the placement group.
package members

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
)

// Oracle is the placement group.
type Oracle interface {
	// Directory is nil until the node has received one.
	Directory() *order.Directory
	Leader() (raftid.StoreID, uint64)
	// Propose returns no error if the event was applied, whatever its outcome.
	Propose(ctx context.Context, e order.Event) (order.EventResult, error)
}

// Group is a local replica of a region or of the placement group. Each method calls done once.
type Group interface {
	ChangePeers(c pdpb.PeerChange, done func(error))
	ReportPeers(done func(report pdpb.GroupReport, leading bool))
}

// Store is the local store as the scheduler uses it. Its methods may block.
type Store interface {
	Stats(context.Context, *statspb.StatsRequest) (*statspb.StoreStats, error)
	Split(context.Context, *statspb.SplitRequest) (*statspb.SplitResponse, error)
}

// Config is what a Service needs from its node. All functions may be called from any goroutine.
type Config struct {
	Peers     *peercall.Endpoint
	Oracle    Oracle
	Connected membership.Connected
	// Zone returns the last known zone of a member, or "".
	Zone func(raftid.StoreID) string
	// ZoneRisk returns a zone whose loss the cluster would no longer survive without some members, or "".
	ZoneRisk func(context.Context, *order.Directory, []raftid.StoreID) string
	// Changed signals a new directory.
	Changed <-chan struct{}
	// LedGroup returns the local replica of a group if it leads, else nil.
	LedGroup func(raftid.GroupID) Group
	// AdmitChange, if set, may delay or refuse a step that demotes a voter of a group that this store leads.
	AdmitChange func(context.Context, pdpb.PeerChange) error
	// Annotate, if set, adds to a group's report why AdmitChange holds up a step.
	Annotate func(*pdpb.GroupReport)
	// Transfer asks a group's leader to transfer leadership; if optional, only to a replica that keeps up.
	Transfer    func(ctx context.Context, leader raftid.StoreID, group raftid.GroupID, to raftid.ReplicaID, optional bool) error
	Strict      bool // etcd's --strict-reconfig-check
	LearnersMax int
	Logger      *zap.Logger

	Policy *placement.Policy
	Store  Store
}

// Service is safe for concurrent use.
type Service struct {
	cfg      Config
	origin   time.Time
	metrics  *metrics
	ownShare chan struct{}

	mu     sync.Mutex // guards the rest
	memory placement.Memory
	// Of the last round.
	waits    []placement.Wait
	promoted []raftid.StoreID
}

// New returns a service that serves its peers. The node calls Run.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, origin: time.Now(), ownShare: make(chan struct{})}
	s.metrics = newMetrics(s)
	changePeersCall.HandleInline(cfg.Peers, s.serveChange)
	reportPeersCall.HandleInline(cfg.Peers, s.serveReports)
	storeStatsCall.Handle(cfg.Peers, cfg.Store.Stats)
	autoSplitCall.Handle(cfg.Peers, cfg.Store.Split)
	schedulerStatusCall.Handle(cfg.Peers, s.localStatus)
	explainRegionCall.Handle(cfg.Peers, s.localExplain)
	holdRegionCall.Handle(cfg.Peers, s.localHold)
	replicaRoomCall.Handle(cfg.Peers, s.localRoom)
	return s
}

func (s *Service) now() time.Duration { return time.Since(s.origin) }

// view returns false at level 1.
func (s *Service) view() (placement.View, bool) {
	d := s.cfg.Oracle.Directory()
	return placement.View{Directory: d, Alive: s.cfg.Peers.Alive}, d != nil && d.Cluster != nil
}

// await polls a condition on local state. Requests are rare, and the conditions span several sources of change.
func await(ctx context.Context, done func() bool) error {
	return task.Poll(ctx, 5*time.Millisecond, done)
}
