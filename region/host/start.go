package host

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region"
	"braid/region/regionpb"
)

// Start starts the replicas whose positions the engine holds, and resumes interrupted removals. It is called once.
func (h *Host) Start(cfg Config) error {
	cfg.Logger = cmp.Or(cfg.Logger, zap.NewNop())
	if cfg.Wake == nil {
		cfg.Wake = func(Task) {}
	}
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	h.cfg = cfg
	positions, err := cfg.Engine.Positions()
	if err != nil {
		return fmt.Errorf("failed to read replica positions: %w", err)
	}
	h.findOrphans(positions)
	for _, id := range slices.Sorted(maps.Keys(positions)) {
		if id&endedBits == endedBits {
			ended := pdpb.RegionID(id &^ endedBits)
			delete(h.lifecycle.orphans, ended)
			h.mu.Lock()
			h.endLocked(ended)
			h.mu.Unlock()
		}
		if !IsReplicaPosition(id) {
			continue
		}
		pos, err := regionpb.DecodePosition(positions[id])
		if err != nil {
			return fmt.Errorf("position of region %d: %w", id, err)
		}
		if x := h.obsolete(&pos.Descriptor); x != nil {
			h.mu.Lock()
			h.discardLocked(x)
			h.mu.Unlock()
		} else if err := h.start(pos, true); err != nil {
			return err
		}
	}
	return nil
}

// start creates and runs a replica. The position of an initialized one must be durable.
func (h *Host) start(pos region.Position, initialized bool) error {
	r, err := h.newReplica(pos, initialized, nil)
	if err != nil {
		return err
	}
	// The store may have restarted during the delay of a recovered region.
	delayed := pos.Descriptor.Recovered.Source != 0 && pos.Index == pos.Descriptor.StartIndex
	h.mu.Lock()
	h.insertLocked(r)
	if delayed {
		h.mu.children = append(h.mu.children, child{Replica: r, recovered: true})
	}
	h.mu.Unlock()
	if delayed {
		h.cfg.Wake(TaskStartChildren)
		return nil
	}
	return h.run(r)
}

// newReplica creates a replica that lookups do not find yet and whose group does not run yet.
func (h *Host) newReplica(pos region.Position, initialized bool, parent *Replica) (*Replica, error) {
	d := &pos.Descriptor
	self, ok := d.PeerOn(h.cfg.Replica.Store)
	if !ok {
		return nil, fmt.Errorf("region %d has no replica on this store: %v", d.ID, d)
	}
	r := &Replica{host: h, id: d.ID, self: self.Replica, span: d.Span, waker: h.cfg.Groups.Waker(d.ID)}
	r.initialized.Store(initialized)
	if h.cfg.Observe != nil {
		r.observer = h.cfg.Observe(r)
	}
	cfg := h.cfg.Replica
	cfg.Replica, cfg.Engine, cfg.Position, cfg.Wake, cfg.Snapshots = r.self, h.cfg.Engine, pos, r.Wake, snapshots{r}
	cfg.Flush = func() { h.cfg.Wake(TaskFlush) }
	cfg.Observer = r.observer.Observer
	cfg.Observer.Position = r.onApplied
	cfg.Observer.Split, cfg.Observer.Installed = r.onSplit, r.onInstalled
	var err error
	if r.Replica, err = region.NewReplica(cfg); err != nil {
		return nil, err
	}
	if f := r.observer.Created; f != nil {
		f(parent)
	}
	return r, nil
}

// run starts a replica's group.
func (h *Host) run(r *Replica) error {
	pos, initialized := r.Applied(), r.Initialized() // read before the group can change them
	conf, err := region.ConfState(&pos)
	if err != nil {
		return err
	}
	var minTerm uint64
	if h.cfg.Restored != nil && r.id == raftid.FirstRegion {
		minTerm = h.cfg.Restored.Term
	}
	if err := h.cfg.Groups.AddGroup(raftstore.GroupConfig{
		ID: r.id, Replica: r.self, ConfState: conf, ConfIndex: pos.ConfIndex, Applied: pos.Index, AppliedTerm: pos.Term,
		Peers: pos.Descriptor.StoreOf, MinTerm: minTerm,
		Uninitialized: !initialized, LazyCommit: h.cfg.Subscriber != nil, Log: h.cfg.Logs.Log(r.id), Machine: r.Replica,
	}); err != nil {
		return err
	}
	// A subscribed replica without state would count as complete while its region has no order items.
	if initialized && h.cfg.Subscriber != nil {
		h.cfg.Subscriber.Register(r)
	}
	r.running = true
	r.activate()
	return nil
}
