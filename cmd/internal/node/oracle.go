package node

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"braid/cmd/internal/task"
	"braid/mvcc"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/region/regionpb"
	"braid/router"
)

// proposeRetry is the pause before an event is proposed again, typically during an election.
const proposeRetry = 50 * time.Millisecond

// oracle adds blocking calls to pd.Oracle, and implements router.Oracle. The mode can change at any time (V3).
type oracle struct {
	*pd.Oracle
	node     *Node
	client   *order.Client
	host     *pd.Host
	attempts order.AttemptIDs
	abandons atomic.Int32  // questions of Abandon on their way
	changed  chan struct{} // tells awaitConversion of a new directory
	ticks    int
}

// Tick brings the time, monotonic from any origin.
func (o *oracle) Tick(now time.Duration) {
	if err := o.Reconcile(o.node.table()); err != nil {
		o.node.fail(err)
		return
	}
	o.Oracle.Tick(now)
	r := o.host.Replica()
	if r == nil {
		return
	}
	r.Hasten()
	if o.ticks++; o.ticks%int(memberTick/clientTick) == 0 {
		r.Tick()
	}
}

func (o *oracle) Regions() []pdpb.Descriptor {
	if d := o.Directory(); d != nil {
		return d.Regions
	}
	return nil
}

func (o *oracle) RegionsVersion() uint64 {
	if d := o.Directory(); d != nil {
		return d.Version
	}
	return 0
}

func (o *oracle) ReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	began := time.Now()
	p, err := o.readPoint(ctx)
	o.node.metrics.onReadPoint(ctx, time.Since(began), err)
	return p, err
}

func (o *oracle) readPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	if o.ReadsAtRegion() {
		if p, err := o.singleReadPoint(ctx); o.ReadsAtRegion() {
			return p, err
		}
	}
	p, err := o.client.ReadPoint(ctx)
	return p, orderError(err)
}

func (o *oracle) WaitRevision(ctx context.Context, rev mvcc.Revision) error {
	if !o.MultiGroup() {
		if err := o.singleWaitRevision(ctx, rev); !o.MultiGroup() {
			return err
		}
	}
	if o.Mark().Rev >= rev {
		return nil
	}
	return orderError(o.client.WaitRevision(ctx, rev))
}

// Propose waits for a leader and orders an event. A nil error means that it was applied; the result has its
// outcome, which may be a refusal.
func (o *oracle) Propose(ctx context.Context, e order.Event) (order.EventResult, error) {
	for {
		switch {
		case !o.MultiGroup():
			res, err := o.singlePropose(ctx, e)
			if !errors.Is(err, regionpb.ErrorOf(regionpb.NotLeader)) && !errors.Is(err, router.ErrNotSent) {
				return res, err
			}
		case !o.Converting(): // before, the client might try a member that is down, and not learn the outcome
			res, err := o.client.Propose(ctx, e)
			if res.Outcome != order.Done {
				return res, nil
			}
			return res, orderError(err)
		}
		if err := task.Sleep(ctx, proposeRetry); err != nil {
			return order.EventResult{}, fmt.Errorf("%w: %w", order.ErrNoLeader, err)
		}
	}
}

// execute is Propose with refusals as errors. It returns the revision at the event's place.
func (o *oracle) execute(ctx context.Context, e order.Event) (mvcc.Revision, error) {
	res, err := o.Propose(ctx, e)
	if err == nil {
		err = orderError(res.Err())
	}
	return res.Mark.Rev, err
}

func (o *oracle) Compact(ctx context.Context, rev int64, hash pdpb.CompactHash) (mvcc.Revision, error) {
	return o.execute(ctx, order.Event{Kind: order.EventCompact, Rev: mvcc.Revision(rev), Hash: hash})
}

func (o *oracle) CompactHash(ctx context.Context, rev mvcc.Revision) (pdpb.CompactHash, error) {
	res, err := o.Propose(ctx, order.Event{Kind: order.EventCompactHash, Rev: rev})
	return res.Hash, err
}

// ChangeSettings changes what is checked under the fence and raises it; order.ErrOvertaken when somebody else
// has done so.
func (o *oracle) ChangeSettings(ctx context.Context, fence pdpb.Fence, changes []pdpb.Setting) (mvcc.Revision, error) {
	return o.execute(ctx, order.Event{Kind: order.EventRaiseFence, Fence: fence, Settings: changes})
}

// RegisterStore makes this node known to the others. It also waits until the node has all earlier writes and
// settings, as etcd waits to apply its own registration. A new member would otherwise serve serializable reads and
// start watches at revision 1.
func (o *oracle) RegisterStore(ctx context.Context, s pdpb.Store) error {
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
	return o.node.settings.WaitSettings(ctx, point.Fence)
}

// Held is the number of order items that are not sealed, where that is known.
func (o *oracle) Held() int {
	if r := o.host.Replica(); r != nil {
		return r.Status().Held
	}
	return 0
}

// AppliedIndex is that of the group whose state Status reports.
func (o *oracle) AppliedIndex() uint64 {
	if o.Group() != raftid.PDGroup {
		if h := o.node.regions.Get(singleGroup); h != nil {
			return h.AppliedIndex()
		}
	} else if r := o.host.Replica(); r != nil {
		return r.Status().Applied
	}
	return uint64(o.Mark().Cut)
}
