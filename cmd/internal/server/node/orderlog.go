package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/server/orderlog"
	"braid/cmd/internal/server/store"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/host"
	"braid/region/regionpb"
)

// openOrderLog opens the record of the committed order, before anything can be applied.
func (n *Node) openOrderLog() error {
	positions, err := n.engine.Positions()
	if err != nil {
		return fmt.Errorf("reading the replicas' positions: %w", err)
	}
	fresh := true
	for id, data := range positions {
		if !host.IsReplicaPosition(id) {
			continue
		}
		pos, err := regionpb.DecodePosition(data)
		if err != nil {
			return fmt.Errorf("position of region %d: %w", id, err)
		}
		fresh = fresh && pos.Item == 0
	}
	n.order, err = orderlog.Open(orderlog.Config{DataDir: n.cfg.DataDir, Fresh: fresh, Sparse: n.initialMode() == pdpb.SingleGroup, Logger: n.log, Fatal: n.fail})
	if err != nil {
		return fmt.Errorf("the record of the committed order: %w", err)
	}
	if n.initialMode() == pdpb.SingleGroup {
		n.order.PDStarted(math.MaxUint64) // its events come with the entries
	}
	return nil
}

// recordReplica makes a replica tell the record what it applies.
func recordReplica(r *orderlog.Recorder, h *host.Replica, o *host.Observer) {
	o.Applied = func(index, _ uint64, it *pdpb.Item, e *regionpb.Entry, rev mvcc.Revision, void bool) {
		r.Applied(h.ID(), index, it, e, rev, void)
	}
	o.Reconfigured = func(index uint64, it *pdpb.Item) { r.Reconfigured(h.ID(), index, it) }
	o.Decided = func(it *pdpb.Item, p *regionpb.Prepared, d pdpb.Decision) { r.Decided(h.ID(), it, p, d) }
	installed := o.Installed
	o.Installed = func(p *region.Position) {
		r.Installed(fmt.Sprintf("region %d", h.ID()))
		if installed != nil {
			installed(p)
		}
	}
}

// recordEvents records what the placement machine decided in a cut.
func recordEvents(r *orderlog.Recorder, e *pd.Entry, res pd.Result) {
	if res.Cut == nil || e.Cut == nil {
		return
	}
	for i := range e.Cut.Events {
		if ev := &e.Cut.Events[i]; ev.Kind == order.EventCompact && res.Cut.Events[i].Outcome == order.Done {
			r.Compacted(res.Cut.Mark.Cut, i, ev.Rev)
		}
	}
	r.PDApplied(res.Cut.Mark.Cut)
}

// recordedStore tells the record how far the local replicas have applied.
type recordedStore struct {
	self   raftid.StoreID
	oracle *oracle.Oracle
	store  *store.Store
	host   *host.Host
}

// completeThrough waits until every region of the store is complete here through a cut.
func (s recordedStore) completeThrough(ctx context.Context, cut pdpb.Cut) error {
	select {
	case <-s.store.Ready():
	case <-ctx.Done():
		return ctx.Err()
	}
	err := s.awaitLocalReplicas(ctx, cut)
	// Checked after the wait, during which a replica may have been removed.
	for _, d := range s.oracle.Directory().Regions {
		if _, local := d.PeerOn(s.self); !local || d.NextReplica != 0 {
			return fmt.Errorf("%w: region %d is remote or its replicas have changed", orderlog.ErrPartial, d.ID)
		}
	}
	return err
}

func (s recordedStore) awaitLocalReplicas(ctx context.Context, cut pdpb.Cut) error {
	for known := []*host.Replica(nil); ; { // again for those that splits and merges made on the way to the cut
		all := s.host.All()
		if slices.Equal(all, known) {
			return nil
		}
		known = all
		for _, h := range all {
			for {
				err := h.AwaitCut(ctx, cut)
				if s.host.Get(h.ID()) != h || err == nil {
					break
				}
				if !errors.Is(err, regionpb.ErrorOf(regionpb.NotComplete)) && !errors.Is(err, region.ErrStopped) {
					return err
				}
				if err := task.Sleep(ctx, 20*time.Millisecond); err != nil { // a new region is not known to pd's client yet
					return err
				}
			}
		}
	}
}
