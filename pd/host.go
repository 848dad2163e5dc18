package pd

import (
	"fmt"
	"slices"
	"sync/atomic"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/reconfig"
	"braid/raftstore/wal"
)

// Groups runs Raft groups; raftstore.Store implements it.
type Groups interface {
	AddGroup(raftstore.GroupConfig) error
	// Remove returns once the group has stopped.
	Remove(raftid.GroupID) error
	Waker(raftid.GroupID) func()
}

// HostClient is the store's order.Client.
type HostClient interface {
	Local
	SetMember(order.Member)
	SetMembers([]raftid.StoreID)
	Directory() *order.Directory
	Leader() (raftid.StoreID, uint64)
}

// HostConfig configures a Host.
type HostConfig struct {
	// Replica is the template for local replicas. The host sets Wake, StoreOf and Local.
	Replica Config
	// Group is the template for their Raft groups: Log, timing and logger.
	Group  raftstore.GroupConfig
	Groups Groups
	Client HostClient
	// Initial is pd's group at bootstrap. It is zero on a store that joined later, and if the cluster was created
	// in single-group mode.
	Initial pdpb.Descriptor
	// Tombstones are those in Group.Log.
	Tombstones []raftid.ReplicaID
	// OnStart is called before a replica runs, and OnDestroy after one is destroyed. Both are optional.
	OnStart   func(*Replica)
	OnDestroy func()
}

// Host starts and destroys a store's replica of pd as the member table changes, and tells the store's
// client which replicas to use. It has no goroutine or clock. One owner calls Reconcile; the other methods
// are safe for concurrent use.
//
// Replica ids only grow, so a tombstone here means that no id up to it may run on this store. A replica
// that joins writes one just below its own id. An older table, which a restart may find, can then
// neither revive its predecessor nor destroy its log.
type Host struct {
	cfg HostConfig

	id        raftid.ReplicaID // of the running replica, or zero
	tombstone raftid.ReplicaID // the highest
	attached  bool             // the client uses the running replica
	members   []raftid.StoreID // as the client was last told
	seed      *seed            // nil unless the local region has shown a conversion

	group   atomic.Pointer[pdpb.Descriptor] // the newest known; never nil
	replica atomic.Pointer[Replica]
}

// NewHost returns a host that runs nothing until Reconcile is called.
func NewHost(cfg HostConfig) (*Host, error) {
	h := &Host{cfg: cfg}
	h.group.Store(&cfg.Initial)
	for _, id := range cfg.Tombstones {
		h.tombstone = max(h.tombstone, id)
	}
	// The checkpoint may be newer than the cached table, and this replica's vote needed to get a newer one.
	if cp := cfg.Group.Log.Checkpoint(); cp != nil {
		m, err := LoadMachine(cp.Data)
		if err != nil {
			return nil, err
		}
		h.observe(m.Cluster())
	}
	return h, nil
}

// Group returns the newest known configuration of pd. It must not be modified.
func (h *Host) Group() *pdpb.Descriptor { return h.group.Load() }

// Replica returns the local replica, or nil if there is none or it is waiting for its first snapshot.
func (h *Host) Replica() *Replica {
	if r := h.replica.Load(); r != nil && !r.uninitialized.Load() {
		return r
	}
	return nil
}

// SharedFsync reports whether regions may report entries before they commit (N6).
func (h *Host) SharedFsync() bool {
	r := h.replica.Load()
	return r != nil && r.SharedFsync()
}

func (h *Host) observe(table *pdpb.Cluster) {
	if table.MultiGroup() && table.PD.Epoch > h.Group().Epoch {
		h.group.Store(&table.PD)
	}
}

// Reconcile follows the newer of table, which may be nil, and the client's directory. Call it at start
// and on every tick, but not from a group's owner. An error is fatal.
func (h *Host) Reconcile(table *pdpb.Cluster) error {
	h.observe(table)
	if dir := h.cfg.Client.Directory(); dir != nil {
		h.observe(dir.Cluster)
	}
	d := h.Group()
	peer, listed := d.PeerOn(h.cfg.Replica.Store)
	if h.id != 0 && h.id != peer.Replica {
		if err := h.stop(); err != nil {
			return err
		}
	}
	switch {
	case !listed && !h.logEmpty():
		h.destroyThrough(d.NextReplicaID() - 1)
	case listed && h.id == 0 && peer.Replica > h.tombstone:
		if err := h.start(peer.Replica); err != nil {
			return fmt.Errorf("failed to start the PD replica: %w", err)
		}
	}
	h.updateClient()
	return nil
}

func (h *Host) logEmpty() bool {
	log := h.cfg.Group.Log
	return log.LastIndex() == 0 && log.Hard() == wal.HardState{}
}

// destroyThrough discards the log unless it belongs to a replica above id. The log holds all of pd's
// state and its records become durable in order, so there is nothing to wait for (X2).
func (h *Host) destroyThrough(id raftid.ReplicaID) {
	if id <= h.tombstone {
		return
	}
	existed := !h.logEmpty()
	h.tombstone = id
	h.cfg.Group.Log.Append(&wal.Record{Destroy: id})
	if existed && h.cfg.OnDestroy != nil {
		h.cfg.OnDestroy()
	}
}

func (h *Host) start(id raftid.ReplicaID) error {
	_, founder := h.cfg.Initial.StoreOf(id)
	if !founder {
		h.destroyThrough(id - 1)
	}
	h.writeSeed(id)
	cfg, group := h.cfg.Replica, h.cfg.Group
	cfg.Wake, cfg.Local = h.cfg.Groups.Waker(raftid.PDGroup), h.cfg.Client
	cfg.StoreOf = func(r raftid.ReplicaID) (raftid.StoreID, bool) { return h.Group().StoreOf(r) }
	cfg.Life += uint64(h.tombstone) << 32 // a new replica in the same process has forgotten the streams too
	cp := group.Log.Checkpoint()
	r, err := NewReplica(cfg, cp)
	if err != nil {
		return err
	}
	group.ID, group.Replica, group.Peers, group.Machine = raftid.PDGroup, id, cfg.StoreOf, r
	group.Applied, group.AppliedTerm = r.Applied()
	group.LazyCommit = true // see Replica.NeedsCommit
	switch {
	case cp != nil: // it has the configuration
	case founder:
		group.ConfState = reconfig.ConfState(&h.cfg.Initial)
	default:
		group.Uninitialized = true // G4
		r.uninitialized.Store(true)
	}
	if h.cfg.OnStart != nil {
		h.cfg.OnStart(r)
	}
	// Before the group runs: a sole voter leads at once, and the client then turns to it.
	h.id = id
	h.replica.Store(r)
	h.updateClient()
	return h.cfg.Groups.AddGroup(group)
}

func (h *Host) stop() error {
	r := h.replica.Swap(nil)
	h.id = 0
	if err := h.cfg.Groups.Remove(raftid.PDGroup); err != nil {
		return fmt.Errorf("failed to stop the PD replica: %w", err)
	}
	h.updateClient()
	r.stop()
	return nil
}

// updateClient points the client at the voters that are staying. Any other replica may stop receiving the
// log without notice, and its stream would stall.
func (h *Host) updateClient() {
	r := h.Replica()
	if r != nil && !h.attached {
		h.cfg.Client.SetMember(r)
	}
	members := slices.DeleteFunc(h.Group().Voters(), func(s raftid.StoreID) bool { return r == nil && s == h.cfg.Replica.Store })
	if !slices.Equal(members, h.members) {
		h.members = members
		h.cfg.Client.SetMembers(members)
	}
	if r == nil && h.attached {
		h.cfg.Client.SetMember(nil)
	}
	h.attached = r != nil
}

// Serve handles a request from another store's client, like Replica.Serve. Without a replica it names
// pd's leader, so that a store with an old table finds pd again.
func (h *Host) Serve(m order.Method, from raftid.StoreID, payload []byte, reply func([]byte, error)) {
	if m == order.MethodFates {
		reply(h.serveFates(payload))
		return
	}
	if r := h.Replica(); r != nil {
		r.Serve(m, from, payload, reply)
		return
	}
	leader, term := h.cfg.Client.Leader()
	reply(order.AppendReply(nil, m, &order.Reply{Role: order.Role{Term: term, Leader: leader}, Err: &order.NotLeaderError{}}), nil)
}
