package regionpb

import (
	"encoding/binary"
	"fmt"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// positionV4 is the version of the position of a region that was split off another one, whose origin comes
// after its descriptor.
const (
	positionV3 = 3
	positionV4 = 4
	// positionSweeping is added to the version when a SweepCursor ends the position (level 2).
	positionSweeping = 0x80
)

// Position says how far a replica's state has come and what that state is of (D1). It is written
// in one batch with the data it speaks of and travels in every snapshot; what a replica knows
// beyond it is rebuilt from the log and from pd. Leases are records of the engine, in the same batch and
// in the snapshot's own part.
type Position struct {
	// Index, Term: the last raft entry that was applied or, being silent, passed.
	Index, Term uint64
	// Item is the last applied item, Upto and UptoTerm where it reached, Cut the cut that made it.
	Item           uint64
	Upto, UptoTerm uint64
	Cut            pdpb.Cut
	// Revision is the last number given out by that cut through this region's entries: every
	// entry of this region that is not applied will get a higher one.
	Revision mvcc.Revision
	// Cum counts the revisions that entries through Upto asked for since the region began,
	// voided ones included (P1).
	Cum uint64
	// Fence is the one in force at Item (F2).
	Fence pdpb.Fence
	// Sealed is the highest item sealed in the applied log (P4).
	Sealed uint64
	// ConfState is the marshalled raft configuration; entries through ConfIndex are in it, so
	// replay and snapshots skip their conf changes (D5).
	ConfIndex uint64
	ConfState []byte
	// Floor is how far history may have been removed: reads below it fail (C1).
	Floor      mvcc.Revision
	Descriptor pdpb.Descriptor // holds the incarnation too
	// Prepared are the attempts that are prepared here and not decided, ascending. The slice is
	// replaced, never changed: copies of a position share it.
	Prepared []Prepared
	// Meta is the placement machine's state in single-group mode, else nil.
	Meta []byte
	// Sweep is set while the state includes a part of the next item: versions above Revision, and their changes
	// to the lease index (T9). It is replaced, never changed.
	Sweep *SweepCursor
}

// Append appends the encoding to b.
func (p *Position) Append(b []byte) []byte {
	version := byte(positionV3)
	if p.Descriptor.Origin.Region != 0 {
		version = positionV4
	}
	if b = append(b, version); p.Sweep != nil {
		b[len(b)-1] |= positionSweeping
	}
	for _, v := range [...]uint64{p.Index, p.Term, p.Item, p.Upto, p.UptoTerm, uint64(p.Cut), uint64(p.Revision), p.Cum,
		uint64(p.Fence), p.Sealed, p.ConfIndex} {
		b = binary.AppendUvarint(b, v)
	}
	b = pdpb.AppendBytes(b, p.ConfState)
	b = binary.AppendUvarint(b, zig(int64(p.Floor)))
	b = appendDescriptor(b, &p.Descriptor)
	if version == positionV4 {
		b = binary.AppendUvarint(b, uint64(p.Descriptor.Origin.Region))
		b = binary.AppendUvarint(b, p.Descriptor.Origin.Index)
	}
	b = binary.AppendUvarint(b, uint64(len(p.Prepared)))
	for i := range p.Prepared {
		b = p.Prepared[i].append(b)
	}
	b = pdpb.AppendBytes(b, p.Meta)
	if p.Sweep != nil {
		b = p.Sweep.append(b)
	}
	return b
}

// DecodePosition reads what Append wrote. The result does not alias data.
func DecodePosition(data []byte) (Position, error) {
	var p Position
	d := newDecoder(append([]byte(nil), data...))
	first := d.Byte()
	version := first &^ positionSweeping
	if d.Err() == nil && version != positionV3 && version != positionV4 {
		d.Fail("position version %d", version)
	}
	for _, v := range [...]*uint64{&p.Index, &p.Term, &p.Item, &p.Upto, &p.UptoTerm, (*uint64)(&p.Cut)} {
		*v = d.Uvarint()
	}
	p.Revision = mvcc.Revision(d.Uvarint())
	for _, v := range [...]*uint64{&p.Cum, (*uint64)(&p.Fence), &p.Sealed, &p.ConfIndex} {
		*v = d.Uvarint()
	}
	p.ConfState = d.Bytes()
	p.Floor = mvcc.Revision(d.Varint())
	p.Descriptor = d.descriptor()
	if version == positionV4 {
		p.Descriptor.Origin = pdpb.Origin{Region: RegionID(d.Uvarint()), Index: d.Uvarint()}
	}
	for n := d.Len(3); n > 0; n-- {
		p.Prepared = append(p.Prepared, d.prepared(nil))
	}
	if p.Meta = d.Bytes(); first&positionSweeping != 0 {
		p.Sweep = d.sweepCursor()
	}
	return p, d.Done()
}

// String prints the position in one stable line.
func (p *Position) String() string {
	s := fmt.Sprintf("index %d/%d item %d upto %d/%d cut %d rev %d cum %d fence %d sealed %d floor %d",
		p.Index, p.Term, p.Item, p.Upto, p.UptoTerm, p.Cut, p.Revision, p.Cum, p.Fence, p.Sealed, p.Floor)
	for i := range p.Prepared {
		s += fmt.Sprintf(" prepared [%v]", &p.Prepared[i])
	}
	return s
}
