// Package oracle is a node's access to PD, in single-group and multi-group mode and across a conversion.
//
// It runs the local PD replica and client, and adds blocking calls to pd.Oracle, which makes the decisions.
package oracle

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/transport"
	"braid/raftstore/wal"
	"braid/region/host"
	"braid/region/pin"
	"braid/region/regionpb"
	"braid/router"
)

const (
	// TickInterval is how often Tick is due: as rarely as the client's timeouts allow, for idle nodes.
	TickInterval = 100 * time.Millisecond
	// tickGapMax is the most that one tick counts for. A process that was suspended has not read its messages yet, so
	// the gap says nothing about PD.
	tickGapMax = 3 * TickInterval
	// replicaTick is how often PD's replica sends idle marks.
	replicaTick = 500 * time.Millisecond
	// proposeRetry is the pause before an event is proposed again, typically during an election.
	proposeRetry = 50 * time.Millisecond
)

// Config is what an Oracle needs from its node. The callbacks must not block.
type Config struct {
	Self   raftid.StoreID
	Starts uint64 // the node's start count
	// InitialMode is the mode that the cluster was created in.
	InitialMode pdpb.Mode
	// Bootstrap and InitialPD describe the new cluster. They are zero on a node that joined later.
	Bootstrap *pd.Bootstrap
	InitialPD pdpb.Descriptor
	// MinTerm is the lowest Raft term of the local PD replica.
	MinTerm uint64
	// Table returns the newest known member table.
	Table func() *pdpb.Cluster

	Network *transport.Transport
	Raft    *raftstore.Store
	WAL     *wal.Log
	Host    *host.Host // has the single group's replica
	Pins    *pin.Service

	ElectionTicks  int
	DownAfter      time.Duration // how long a store may be silent
	RequestTimeout time.Duration

	Pacing      pd.Pacing
	Metrics     pd.Metrics
	OnReadPoint func(ctx context.Context, took time.Duration, err error)

	OnDirectory, OnMark func()
	// OnMultiGroup is called once, when Run finds the cluster in that mode.
	OnMultiGroup func()
	// OnStart and OnApply are optional, and report the start of the local PD replica and its entries.
	OnStart func(pdpb.Cut)
	OnApply func(*pd.Entry, pd.Result)
	Fail    func(error)
	Logger  *zap.Logger
}

// Oracle implements router.Oracle and is safe for concurrent use. The mode can change at any time (V3).
type Oracle struct {
	*pd.Oracle
	// Client is idle in single-group mode.
	Client   *order.Client
	Settings *Settings

	cfg      Config
	single   *pd.SingleClient // nil unless the cluster was created in single-group mode
	closers  []func()
	host     *pd.Host
	attempts order.AttemptIDs
	abandons atomic.Int32  // requests of Abandon in flight
	changed  chan struct{} // tells Run of a new directory

	// Owned by the caller of Tick.
	ticks           int
	undecidedTicks  int
	ticked, running time.Duration // the last tick's time, and how much of it the process ran
}

// Tick brings the time, monotonic from any origin.
func (o *Oracle) Tick(now time.Duration) {
	if err := o.Reconcile(o.cfg.Table()); err != nil {
		o.cfg.Fail(err)
		return
	}
	o.running += min(now-o.ticked, tickGapMax)
	o.ticked = now
	o.Oracle.Tick(o.running)
	r := o.host.Replica()
	if r == nil {
		return
	}
	r.Hasten()
	o.warnIfUndecided(r.Status().Awaited)
	if o.ticks++; o.ticks%int(replicaTick/TickInterval) == 0 {
		r.Tick()
	}
}

// warnIfUndecided names the region for which the whole cluster waits, after a second and then every ten (Y6).
func (o *Oracle) warnIfUndecided(region pdpb.RegionID) {
	if region == 0 {
		o.undecidedTicks = 0
		return
	}
	o.undecidedTicks++
	if waited := time.Duration(o.undecidedTicks) * TickInterval; waited%(10*time.Second) == time.Second {
		o.cfg.Logger.Warn("PD cannot order writes until this region has a leader", zap.Uint64("region", uint64(region)), zap.Duration("waited", waited))
	}
}

func (o *Oracle) Regions() []pdpb.Descriptor {
	if d := o.Directory(); d != nil {
		return d.Regions
	}
	return nil
}

func (o *Oracle) RegionsVersion() uint64 {
	if d := o.Directory(); d != nil {
		return d.Version
	}
	return 0
}

func (o *Oracle) ReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	began := time.Now()
	p, err := o.readPoint(ctx)
	o.cfg.OnReadPoint(ctx, time.Since(began), err)
	return p, err
}

func (o *Oracle) readPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	if o.ReadsAtRegion() {
		if p, err := o.singleReadPoint(ctx); o.ReadsAtRegion() {
			return p, err
		}
	}
	p, err := o.Client.ReadPoint(ctx)
	return p, RegionError(err)
}

func (o *Oracle) WaitRevision(ctx context.Context, rev mvcc.Revision) error {
	if !o.MultiGroup() {
		if err := o.singleWaitRevision(ctx, rev); !o.MultiGroup() {
			return err
		}
	}
	if o.Mark().Rev >= rev {
		return nil
	}
	return RegionError(o.Client.WaitRevision(ctx, rev))
}

// Propose waits for a leader and orders an event. A nil error means that it was applied; the result has its
// outcome, which may be a refusal.
func (o *Oracle) Propose(ctx context.Context, e order.Event) (order.EventResult, error) {
	for {
		switch {
		case !o.MultiGroup():
			res, err := o.singlePropose(ctx, e)
			if !errors.Is(err, regionpb.ErrorOf(regionpb.NotLeader)) && !errors.Is(err, router.ErrNotSent) {
				return res, err
			}
		case !o.Converting(): // before, the client might try a member that is down, and not learn the outcome
			res, err := o.Client.Propose(ctx, e)
			if res.Outcome != order.Done {
				return res, nil
			}
			return res, RegionError(err)
		}
		if err := task.Sleep(ctx, proposeRetry); err != nil {
			return order.EventResult{}, fmt.Errorf("%w: %w", order.ErrNoLeader, err)
		}
	}
}

// execute is Propose with refusals as errors. It returns the revision at the event's place.
func (o *Oracle) execute(ctx context.Context, e order.Event) (mvcc.Revision, error) {
	res, err := o.Propose(ctx, e)
	if err == nil {
		err = RegionError(res.Err())
	}
	return res.Mark.Rev, err
}

func (o *Oracle) Compact(ctx context.Context, rev int64, hash pdpb.CompactHash) (mvcc.Revision, error) {
	return o.execute(ctx, order.Event{Kind: order.EventCompact, Rev: mvcc.Revision(rev), Hash: hash})
}

func (o *Oracle) CompactHash(ctx context.Context, rev mvcc.Revision) (pdpb.CompactHash, error) {
	res, err := o.Propose(ctx, order.Event{Kind: order.EventCompactHash, Rev: rev})
	return res.Hash, err
}

// ChangeSettings changes what is checked under the fence and raises it; order.ErrOvertaken when somebody else
// has done so.
func (o *Oracle) ChangeSettings(ctx context.Context, fence pdpb.Fence, changes []pdpb.Setting) (mvcc.Revision, error) {
	return o.execute(ctx, order.Event{Kind: order.EventRaiseFence, Fence: fence, Settings: changes})
}

// RegisterStore makes this node known to the others. It also waits until the node has all earlier writes and
// settings, as etcd waits to apply its own registration. A new member would otherwise serve serializable reads and
// start watches at revision 1.
func (o *Oracle) RegisterStore(ctx context.Context, s pdpb.Store) error {
	if _, err := o.execute(ctx, order.Event{Kind: order.EventRegisterStore, Store: s}); err != nil || !o.MultiGroup() {
		return err
	}
	point, err := o.ReadPoint(ctx)
	if err != nil {
		return err
	}
	o.WantMark(point.Cut)
	if err := o.WaitRevision(ctx, point.Rev); err != nil {
		return err
	}
	return o.Settings.WaitSettings(ctx, point.Fence)
}

// Held is the number of order items that are not sealed, where that is known.
func (o *Oracle) Held() int {
	if r := o.host.Replica(); r != nil {
		return r.Status().Held
	}
	return 0
}

// AppliedIndex is that of the group whose state Status reports.
func (o *Oracle) AppliedIndex() uint64 {
	if o.Group() != raftid.PDGroup {
		if h := o.cfg.Host.Get(raftid.FirstRegion); h != nil {
			return h.AppliedIndex()
		}
	} else if r := o.host.Replica(); r != nil {
		return r.Status().Applied
	}
	return uint64(o.Mark().Cut)
}

// Pin implements router.Oracle.
func (o *Oracle) Pin() (release func()) { return o.cfg.Pins.Pin(o.Mark().Rev) }
