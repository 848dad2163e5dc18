package pd

import (
	"sync"
	"sync/atomic"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// OracleConfig configures an Oracle.
type OracleConfig struct {
	// Client and Host are idle in single-group mode.
	Client *order.Client
	Host   *Host

	// The rest is set only if the cluster was created in single-group mode, even if it was converted since.
	Single *SingleClient
	// RegionLeader returns the leader and term of the first region according to the local replica, or zeros.
	RegionLeader func() (raftid.StoreID, uint64)
	// Campaign starts an election in a local group.
	Campaign func(raftid.GroupID) error
}

// Oracle is a store's view of the placement machine in either mode, and across a conversion (V3). It has no
// goroutine or clock, and is safe for concurrent use.
type Oracle struct {
	cfg OracleConfig

	reconciling sync.Mutex
	elected     atomic.Bool  // the client has known a leader of pd
	idleFor     atomic.Int64 // time in single-group mode, which the client's clock omits
}

// NewOracle returns an Oracle; Reconcile must follow.
func NewOracle(cfg OracleConfig) *Oracle { return &Oracle{cfg: cfg} }

// MultiGroup reports whether this store knows that pd is a group of its own. Once true, it stays true.
func (o *Oracle) MultiGroup() bool {
	return o.cfg.Single == nil || o.cfg.Single.machine.lastMark.Load() != nil || o.cfg.Host.Group().ID == raftid.PDGroup
}

// Converting reports whether this store knows of a conversion, and of no leader of pd since it started.
func (o *Oracle) Converting() bool { return o.MultiGroup() && !o.pdElected() }

func (o *Oracle) pdElected() bool {
	if o.cfg.Single == nil || o.elected.Load() {
		return true
	}
	leader, _ := o.cfg.Client.Leader()
	if leader != 0 {
		o.elected.Store(true)
	}
	return leader != 0
}

// ReadsAtRegion reports whether read points come from the one region. Ask again after getting one: if the replica
// has reached the conversion by then, the point may miss cuts of pd and must be replaced.
func (o *Oracle) ReadsAtRegion() bool {
	return !o.MultiGroup()
}

// Group is the Raft group whose log holds the cuts.
func (o *Oracle) Group() raftid.GroupID {
	if o.pdElected() {
		return raftid.PDGroup
	}
	return raftid.FirstRegion
}

// Leader returns the leader of Group, zero if unknown, and its term. The region's leader stands in until pd's first
// election, so that requests that require a leader wait instead of failing.
func (o *Oracle) Leader() (raftid.StoreID, uint64) {
	if o.pdElected() {
		return o.cfg.Client.Leader()
	}
	return o.cfg.RegionLeader()
}

// Directory returns the newest directory, or nil before there is one.
func (o *Oracle) Directory() *order.Directory {
	if o.MultiGroup() {
		// No directory of pd is older than the conversion.
		if d := o.cfg.Client.Directory(); d != nil || o.cfg.Single == nil {
			return d
		}
	}
	return o.cfg.Single.Directory()
}

// Mark returns the newest mark that has reached this store.
func (o *Oracle) Mark() pdpb.Mark {
	if o.MultiGroup() {
		if mark := o.cfg.Client.Mark(); mark.Cut > 0 || o.cfg.Single == nil {
			return mark
		}
	}
	return o.cfg.Single.Mark()
}

// WantMark is order.Client.WantMark. A single group is complete through what it has applied.
func (o *Oracle) WantMark(cut pdpb.Cut) {
	if o.MultiGroup() {
		o.cfg.Client.WantMark(cut)
	}
}

// ConfirmRevision calls done once with a revision that covers every write acknowledged before the call. It waits for
// a quorum without limit. The revision is 0 if the client refuses the request, and in single-group mode, where a member
// reports its own progress as etcd's do.
func (o *Oracle) ConfirmRevision(done func(mvcc.Revision)) {
	if !o.MultiGroup() {
		done(0)
		return
	}
	o.cfg.Client.ReadPointFunc(func(p pdpb.ReadPoint, err error) {
		if err != nil {
			done(0)
			return
		}
		o.cfg.Client.WantMark(p.Cut)
		done(p.Rev)
	})
}

// ProposeFunc is that of order.Client or of SingleClient. An event that the conversion overtakes fails with
// regionpb.NotLeader, and may be proposed again.
func (o *Oracle) ProposeFunc(e order.Event, done func(order.EventResult, error)) {
	if o.MultiGroup() {
		o.cfg.Client.ProposeFunc(e, done)
	} else {
		o.cfg.Single.ProposeFunc(e, done)
	}
}

// StandsStillSince is order.Client.StandsStillSince. It is false in single-group mode.
func (o *Oracle) StandsStillSince() (time.Duration, bool) {
	since, stalled := o.cfg.Client.StandsStillSince()
	return since + time.Duration(o.idleFor.Load()), stalled
}

// Tick is order.Client.Tick.
func (o *Oracle) Tick(now time.Duration) {
	if o.MultiGroup() {
		o.cfg.Client.Tick(now - time.Duration(o.idleFor.Load()))
	} else {
		o.idleFor.Store(int64(now))
	}
}

// Reconcile is Host.Reconcile, and starts pd after a conversion. Requests wait while Converting, so it should
// then be called more often than every tick.
func (o *Oracle) Reconcile(table *pdpb.Cluster) error {
	o.reconciling.Lock()
	defer o.reconciling.Unlock()
	if s := o.cfg.Single; s != nil {
		if err := o.cfg.Host.offerSeed(s.machine.seed.Load()); err != nil {
			return err
		}
	}
	if err := o.cfg.Host.Reconcile(table); err != nil || !o.Converting() {
		return err
	}
	return o.campaignFirst()
}
