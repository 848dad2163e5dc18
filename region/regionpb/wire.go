package regionpb

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// ErrCorrupt says that bytes are not what this package writes: damage, or a newer version's.
var ErrCorrupt = errors.New("regionpb: corrupt encoding")

func corrupt(what string) error { return fmt.Errorf("%w: %s", ErrCorrupt, what) }

// Everything here is written by hand: fixed order of fields, unsigned varints, byte strings with
// their length before them. A decoder never copies a byte string; what it returns aliases its
// input, or what the body of an entry was unpacked to (pack.go). A count read from the input is checked against
// the bytes that are left before anything is allocated for it, so a damaged length cannot ask for memory.

func uvarintLen(v uint64) int { return (bits.Len64(v|1) + 6) / 7 }

func bytesLen(b []byte) int { return uvarintLen(uint64(len(b))) + len(b) }

// zig maps small negative numbers to small unsigned ones; leases and floors may be negative.
func zig(v int64) uint64 { return uint64(v<<1) ^ uint64(v>>63) }

// decoder adds this package's types and ErrCorrupt to pdpb.Dec.
type decoder struct{ pdpb.Dec }

func newDecoder(b []byte) decoder { return decoder{*pdpb.NewDec(b)} }

func (d *decoder) Err() error  { return wrapCorrupt(d.Dec.Err()) }
func (d *decoder) Done() error { return wrapCorrupt(d.Dec.Done()) }

func wrapCorrupt(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}

// descriptorHasRoles is set above the 32 bits of the incarnation when each peer's role and the next replica
// id follow the descriptor. Only configuration changes, and so only cluster level 2, produce those (V1).
const descriptorHasRoles = 1 << 32

// descriptorAutoSplit is the next bit, likewise only at level 2.
const descriptorAutoSplit = 1 << 33

// descriptorRecovered is the next bit, only at level 5. Descriptor.Recovered then follows the start term.
const descriptorRecovered = 1 << 34

func appendDescriptor(b []byte, x *pdpb.Descriptor) []byte {
	b = binary.AppendUvarint(b, uint64(x.ID))
	b = pdpb.AppendSpan(b, x.Span)
	b = binary.AppendUvarint(b, x.Epoch)
	incarnation := uint64(x.Incarnation)
	if x.NextReplica != 0 || slices.ContainsFunc(x.Peers, func(p pdpb.Peer) bool { return p.Role != pdpb.Voter }) {
		incarnation |= descriptorHasRoles
	}
	if x.AutoSplit {
		incarnation |= descriptorAutoSplit
	}
	if x.Recovered.Source != 0 {
		incarnation |= descriptorRecovered
	}
	b = binary.AppendUvarint(b, incarnation)
	b = binary.AppendUvarint(b, uint64(len(x.Peers)))
	for _, p := range x.Peers {
		b = binary.AppendUvarint(b, uint64(p.Replica))
		b = binary.AppendUvarint(b, uint64(p.Store))
	}
	b = binary.AppendUvarint(b, x.StartIndex)
	b = binary.AppendUvarint(b, x.StartTerm)
	if incarnation&descriptorRecovered != 0 {
		b = x.Recovered.Append(b)
	}
	if incarnation&descriptorHasRoles == 0 {
		return b
	}
	for _, p := range x.Peers {
		b = append(b, byte(p.Role))
	}
	return binary.AppendUvarint(b, uint64(x.NextReplica))
}

func (d *decoder) descriptor() pdpb.Descriptor {
	x := pdpb.Descriptor{ID: RegionID(d.Uvarint()), Span: d.Span(), Epoch: d.Uvarint()}
	incarnation := d.Uvarint()
	x.Incarnation, x.AutoSplit = uint32(incarnation), incarnation&descriptorAutoSplit != 0
	n := d.Len(2)
	for range n {
		x.Peers = append(x.Peers, pdpb.Peer{Replica: raftid.ReplicaID(d.Uvarint()), Store: raftid.StoreID(d.Uvarint())})
	}
	x.StartIndex, x.StartTerm = d.Uvarint(), d.Uvarint()
	if incarnation&descriptorRecovered != 0 {
		x.Recovered = d.Recovered()
	}
	if incarnation&descriptorHasRoles != 0 {
		for i := range x.Peers {
			if x.Peers[i].Role = pdpb.Role(d.Byte()); x.Peers[i].Role > pdpb.Demoting {
				d.Fail("peer role")
			}
		}
		x.NextReplica = raftid.ReplicaID(d.Uvarint())
	}
	return x
}
