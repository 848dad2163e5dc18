package orderlog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"braid/cmd/internal/backup/etcddir"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/server/store"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/host"
	"braid/region/regionpb"
)

// Node is a node that has opened its storage, and has not applied anything yet.
type Node struct {
	Config *config.Config
	Self   raftid.StoreID
	Mode   pdpb.Mode // in which the cluster was created
	Engine *engine.Engine
	Host   *host.Host
	Fail   func(error)
}

// Observer connects a node to its Recorder.
type Observer struct {
	node Node
	rec  *Recorder
}

// Observe opens a node's record.
func Observe(n Node) (*Observer, error) {
	if n.Config.Standby.Enabled() {
		return nil, errors.New("orderlog: a standby cannot record the committed order")
	}
	imported := etcddir.Dir{Data: n.Config.DataDir}
	if _, err := os.Stat(imported.Database()); err == nil {
		return nil, fmt.Errorf("orderlog: the record would overwrite etcd's WAL in %s", imported.Member())
	}
	positions, err := n.Engine.Positions()
	if err != nil {
		return nil, fmt.Errorf("orderlog: failed to read the replicas' positions: %w", err)
	}
	fresh := true
	for id, data := range positions {
		if !host.IsReplicaPosition(id) {
			continue
		}
		pos, err := regionpb.DecodePosition(data)
		if err != nil {
			return nil, fmt.Errorf("orderlog: position of region %d: %w", id, err)
		}
		fresh = fresh && pos.Item == 0
	}
	single := n.Mode == pdpb.SingleGroup
	rec, err := Open(Config{DataDir: n.Config.DataDir, Fresh: fresh, Sparse: single, Logger: n.Config.Log(), Fatal: n.Fail})
	if err != nil {
		return nil, err
	}
	if single {
		rec.PDStarted(math.MaxUint64) // its events come with the entries
	}
	return &Observer{n, rec}, nil
}

// Run writes the log until ctx ends.
func (ob *Observer) Run(ctx context.Context, o *oracle.Oracle, s *store.Store) {
	ob.rec.Run(ctx, recordedStore{ob.node.Self, o, s, ob.node.Host}.completeThrough)
}

// Close closes the record.
func (ob *Observer) Close() error { return ob.rec.Close() }

// ObservePD records what the local replica of PD applies.
func (ob *Observer) ObservePD(cfg *oracle.Config) {
	cfg.OnStart = ob.rec.PDStarted
	cfg.OnApply = func(e *pd.Entry, res pd.Result) { recordEvents(ob.rec, e, res) }
}

// ObserveReplica records what a region's replica applies.
func (ob *Observer) ObserveReplica(h *host.Replica, o *host.Observer) {
	r := ob.rec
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

// recordEvents records the compactions that PD accepted in a cut.
func recordEvents(r *Recorder, e *pd.Entry, res pd.Result) {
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
			return fmt.Errorf("%w: region %d is remote or its replicas have changed", ErrPartial, d.ID)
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
