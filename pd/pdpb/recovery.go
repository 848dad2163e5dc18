package pdpb

import (
	"encoding/binary"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb/clusterpb"
)

// Source says which state a recovered region starts from.
type Source uint8

const (
	// SourceComplete is a replica that has applied everything that was ordered.
	SourceComplete Source = iota + 1
	// SourceBehind is a replica that lacks ordered entries. It may be of a parent that never applied the split.
	SourceBehind
	// SourceNone starts the region empty.
	SourceNone
)

func (s Source) String() string { return enumName(s, "unset", "complete", "behind", "none") }

// Recovered tells a recovered region's only store how to build it. The zero value is for other regions.
type Recovered struct {
	Source Source
	// Floor is the revision below which the region has no history, or zero if nothing was lost (U8).
	Floor mvcc.Revision
}

// Append appends the encoding of a value that is not zero.
func (r Recovered) Append(b []byte) []byte {
	return binary.AppendVarint(append(b, byte(r.Source)), int64(r.Floor))
}

// Recovered reads what Recovered.Append wrote.
func (d *Dec) Recovered() Recovered {
	r := Recovered{Source: Source(d.Byte()), Floor: mvcc.Revision(d.Varint())}
	if !d.Failed() && (r.Source == 0 || r.Source > SourceNone) {
		d.Fail("recovery source %d", r.Source)
	}
	return r
}

// recoveryTerms is more elections than the replicas of a region hold without ordering an entry. A recovered region
// skips that many terms, so that no lease expiry or token of an old leader is valid there (L3, L5).
const recoveryTerms = 1 << 20

// Recover returns the region that replaces r, with one replica. term is that of r's last ordered entry.
func (r *Descriptor) Recover(id RegionID, store raftid.StoreID, term uint64, how Recovered) Descriptor {
	return Descriptor{
		ID: id, Span: r.Span, Epoch: r.Epoch + 1, Incarnation: 1, AutoSplit: r.AutoSplit, Recovered: how,
		Peers: []Peer{{Replica: 1, Store: store}}, NextReplica: 2, StartIndex: r.StartIndex, StartTerm: term + recoveryTerms,
	}
}

// QuorumOf reports whether some stores form a quorum of the group; if it is joint, of both halves.
func (r *Descriptor) QuorumOf(counts func(raftid.StoreID) bool) bool {
	for _, half := range [...]Role{Incoming, Demoting} {
		voters, counted := 0, 0
		for _, p := range r.Peers {
			if p.Role != Voter && p.Role != half {
				continue
			}
			if voters++; counts(p.Store) {
				counted++
			}
		}
		if counted < raftid.Quorum(voters) {
			return false
		}
	}
	return true
}

// Recovery names members that are gone for good, and regions that they left without a quorum.
type Recovery struct {
	Lost    []raftid.StoreID
	Regions []RegionRecovery // in key order
}

// RegionRecovery replaces a region, if it is still at Epoch and its newest order item is still Newest (U4).
type RegionRecovery struct {
	Region RegionID
	Epoch  uint64
	Newest uint64
	Store  raftid.StoreID // builds the new region
	Source Source
}

// Lack is what keeps a replica from applying its next order item.
type Lack uint8

const (
	// LacksNothing: the replica is up to date, or will make progress without a leader.
	LacksNothing Lack = iota
	// LacksEntry: its log does not have the entries that the item orders.
	LacksEntry
	// LacksItem: PD's stream has passed the item without delivering it, and the log has no seal for it.
	LacksItem
)

// Survivor is what a store holds of a region.
type Survivor struct {
	Region RegionID
	// Holder is the region whose local replica has state for these keys: Region, a parent that has not applied the
	// split, or zero. The fields after Leading describe that replica.
	Holder RegionID
	// Busy says that the store has yet to follow the directory, so that only Leading counts.
	Busy    bool
	Leading bool
	// Item is the last order item that is applied and flushed.
	Item  uint64
	Lacks Lack
	// FirstMissing is the lowest revision that the replica may lack.
	FirstMissing mvcc.Revision
	// HeardItem is the newest item that reached the replica, and HeardRevision the last revision of that item.
	HeardItem     uint64
	HeardRevision mvcc.Revision
}

// RaftConfig holds the replica ids of the voters that one replica needs for an election. Raft adopts a change when it
// learns of the commit, which may be before or after the directory does.
type RaftConfig struct {
	Region RegionID
	// Outgoing is empty unless the configuration is joint.
	Voters, Outgoing []uint64
	// Index is a committed log index at which the configuration was in effect.
	Index uint64
}

// Inspection is a store's response to a Recovery, of whose regions only the ids and epochs are set.
type Inspection struct {
	// Reaches are the lost members that count as up on this store.
	Reaches []raftid.StoreID
	// Survivors omits the regions that the store holds nothing of.
	Survivors []Survivor
	// Quarantined are the regions of which a repair on this store has set data aside (Q4, Q5).
	Quarantined []RegionID
	// Configs are those of the survivors with state. Older members send none.
	Configs []RaftConfig
}

func toUint64(id raftid.StoreID) uint64  { return uint64(id) }
func toStoreID(id uint64) raftid.StoreID { return raftid.StoreID(id) }

func regionRecoveryToProto(r RegionRecovery) *clusterpb.RegionRecovery {
	return &clusterpb.RegionRecovery{Region: uint64(r.Region), Epoch: r.Epoch, Newest: r.Newest, Store: uint64(r.Store), Source: uint32(r.Source)}
}

func regionRecoveryFromProto(r *clusterpb.RegionRecovery) RegionRecovery {
	return RegionRecovery{Region: RegionID(r.Region), Epoch: r.Epoch, Newest: r.Newest, Store: raftid.StoreID(r.Store), Source: Source(r.Source)}
}

// AppendRecovery appends the encoding of a request for an Inspection.
func AppendRecovery(b []byte, r Recovery) []byte {
	return appendMessage(b, &clusterpb.Command{Lost: convert(r.Lost, toUint64), Recover: convert(r.Regions, regionRecoveryToProto)})
}

// Recovery reads what AppendRecovery wrote.
func (d *Dec) Recovery() Recovery {
	var c clusterpb.Command
	d.message(&c)
	return Recovery{Lost: convert(c.Lost, toStoreID), Regions: convert(c.Recover, regionRecoveryFromProto)}
}

// AppendInspection appends the encoding of an inspection.
func AppendInspection(b []byte, in Inspection) []byte {
	return appendMessage(b, &clusterpb.Inspection{
		Reaches: convert(in.Reaches, toUint64), Quarantined: convert(in.Quarantined, func(id RegionID) uint64 { return uint64(id) }),
		Survivors: convert(in.Survivors, func(s Survivor) *clusterpb.Survivor {
			return &clusterpb.Survivor{
				Region: uint64(s.Region), Holder: uint64(s.Holder), Busy: s.Busy, Leading: s.Leading, Item: s.Item, Lacks: uint32(s.Lacks),
				FirstMissing: int64(s.FirstMissing), HeardItem: s.HeardItem, HeardRevision: int64(s.HeardRevision),
			}
		}),
		Configs: convert(in.Configs, func(c RaftConfig) *clusterpb.RaftConfig {
			return &clusterpb.RaftConfig{Region: uint64(c.Region), Voters: c.Voters, Outgoing: c.Outgoing, Index: c.Index}
		}),
	})
}

// Inspection reads what AppendInspection wrote.
func (d *Dec) Inspection() Inspection {
	var in clusterpb.Inspection
	d.message(&in)
	return Inspection{
		Reaches: convert(in.Reaches, toStoreID), Quarantined: convert(in.Quarantined, func(id uint64) RegionID { return RegionID(id) }),
		Survivors: convert(in.Survivors, func(s *clusterpb.Survivor) Survivor {
			return Survivor{
				Region: RegionID(s.Region), Holder: RegionID(s.Holder), Busy: s.Busy, Leading: s.Leading, Item: s.Item, Lacks: Lack(s.Lacks),
				FirstMissing: mvcc.Revision(s.FirstMissing), HeardItem: s.HeardItem, HeardRevision: mvcc.Revision(s.HeardRevision),
			}
		}),
		Configs: convert(in.Configs, func(c *clusterpb.RaftConfig) RaftConfig {
			return RaftConfig{Region: RegionID(c.Region), Voters: c.Voters, Outgoing: c.Outgoing, Index: c.Index}
		}),
	}
}
