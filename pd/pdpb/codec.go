package pdpb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"braid/internal/cursor"
	"braid/internal/raftid"
	"braid/mvcc"
)

// Every encoding here is: one version byte, then the fields in declaration order. Unsigned
// numbers are uvarints, signed ones zigzag varints, byte strings have a uvarint length in front.
// Values are self-delimiting, so they can be written one after another.
const codecVersion = 2

// descriptorOfSplit is the version of the descriptor of a region that was split off another one.
const descriptorOfSplit = 3

// descriptorWithRoles is the version of the descriptor of a group whose peers have changed (level 2).
const descriptorWithRoles = 4

// descriptorRecovered is the version of the first descriptor of a recovered region (level 5).
const descriptorRecovered = 5

// ErrCorrupt says that bytes are not an encoding of what they should be. Decoders never panic
// and never allocate more than the input's own size suggests.
var ErrCorrupt = errors.New("pdpb: corrupt encoding")

// Dec is a cursor that also reads this package's types, and reports a failure as ErrCorrupt.
type Dec struct{ cursor.Cursor }

// NewDec returns a cursor at the beginning of b.
func NewDec(b []byte) *Dec { return &Dec{cursor.New(b)} }

// Err returns the first failure.
func (d *Dec) Err() error {
	if !d.Failed() {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrCorrupt, d.Problem())
}

// Done returns the first failure, or an error when bytes are left over.
func (d *Dec) Done() error {
	if d.More() {
		d.Fail("%d bytes left over", len(d.Rest()))
	}
	return d.Err()
}

// Bytes reads a byte string; it shares memory with the input and is nil when empty.
func (d *Dec) Bytes() []byte {
	v := d.Cursor.Bytes()
	if len(v) == 0 {
		return nil
	}
	return v
}

// AppendBytes appends a byte string as Dec.Bytes reads it.
func AppendBytes(b, s []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// AppendBool appends a flag as Dec.Bool reads it.
func AppendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// ItemBytesMin and ReportBytesMin are the least sizes of encodings, for Dec.Len.
const (
	ItemBytesMin   = 12
	ReportBytesMin = 10
)

// Append appends the encoding of the item.
func (it *Item) Append(b []byte) []byte {
	b = append(b, codecVersion)
	b = binary.AppendUvarint(b, uint64(it.Region))
	b = binary.AppendUvarint(b, uint64(it.Incarnation))
	b = binary.AppendUvarint(b, it.N)
	b = binary.AppendUvarint(b, uint64(it.Cut))
	b = binary.AppendUvarint(b, it.Upto)
	b = binary.AppendUvarint(b, it.UptoTerm)
	b = binary.AppendUvarint(b, it.Cum)
	b = binary.AppendUvarint(b, it.Count)
	b = binary.AppendVarint(b, int64(it.Base))
	b = binary.AppendUvarint(b, uint64(it.Fence))
	return AppendDecisions(b, it.Decisions)
}

// AppendDecisions appends the encoding of decisions, without a version: they are always part of
// something that has one.
func AppendDecisions(b []byte, list []Decision) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, x := range list {
		b = binary.AppendUvarint(b, uint64(x.Attempt))
		if b = AppendBool(b, x.Commit); x.Commit {
			b = binary.AppendUvarint(b, uint64(x.Rev))
		}
	}
	return b
}

// Decisions reads what AppendDecisions wrote; nil for none.
func (d *Dec) Decisions() []Decision {
	n := d.Len(2)
	if n == 0 {
		return nil
	}
	list := make([]Decision, n)
	for i := range list {
		x := &list[i]
		if x.Attempt, x.Commit = AttemptID(d.Uvarint()), d.Bool(); x.Commit {
			x.Rev = mvcc.Revision(d.Uvarint())
		}
	}
	return list
}

// append appends the encoding of the fact, without a version.
func (f *Fact) append(b []byte) []byte {
	b = binary.AppendUvarint(b, f.Index)
	b = binary.AppendUvarint(b, uint64(f.Stamp))
	b = binary.AppendUvarint(b, uint64(f.Attempt)) // 0 unless it is a prepare
	if f.Peers != nil {
		return f.Peers.Append(append(b, 0)) // no child
	}
	if f.Child != 0 {
		return AppendSplitKey(binary.AppendUvarint(b, uint64(f.Child)), f.Key, f.Auto)
	}
	b = AppendBool(b, f.Writes)
	return AppendRegions(b, f.Participants)
}

// AppendRegions appends a list of regions, as Dec.Regions and Dec.Participants read it.
func AppendRegions(b []byte, list []RegionID) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, id := range list {
		b = binary.AppendUvarint(b, uint64(id))
	}
	return b
}

// Regions reads what AppendRegions wrote; nil for none.
func (d *Dec) Regions() (list []RegionID) {
	for range d.Len(1) {
		list = append(list, RegionID(d.Uvarint()))
	}
	return list
}

// AppendSplitKey appends the key of a split. That of an automatic one (level 2) follows an empty key, at which no
// region can split.
func AppendSplitKey(b, key []byte, auto bool) []byte {
	if auto {
		b = AppendBytes(b, nil)
	}
	return AppendBytes(b, key)
}

// SplitKey reads what AppendSplitKey wrote. The key is a copy.
func (d *Dec) SplitKey() (key []byte, auto bool) {
	if key = d.Bytes(); len(key) == 0 && d.More() {
		key, auto = d.Bytes(), true
	}
	return bytes.Clone(key), auto
}

func (d *Dec) fact() (f Fact) {
	f.Index, f.Stamp, f.Attempt = d.Uvarint(), Fence(d.Uvarint()), AttemptID(d.Uvarint())
	if f.Attempt == 0 {
		if f.Child = RegionID(d.Uvarint()); f.Child == 0 {
			f.Peers = new(d.Descriptor())
		} else if f.Key, f.Auto = d.SplitKey(); !d.Failed() && len(f.Key) == 0 {
			d.Fail("a split without a key")
		}
		return f
	}
	f.Writes = d.Bool()
	f.Participants = d.Participants(f.Attempt)
	return f
}

// Item reads an item.
func (d *Dec) Item() (it Item) {
	d.Version(codecVersion)
	it.Region = RegionID(d.Uvarint())
	it.Incarnation = d.uint32()
	it.N = d.Uvarint()
	it.Cut = Cut(d.Uvarint())
	it.Upto = d.Uvarint()
	it.UptoTerm = d.Uvarint()
	it.Cum = d.Uvarint()
	it.Count = d.Uvarint()
	it.Base = mvcc.Revision(d.Varint())
	it.Fence = Fence(d.Uvarint())
	it.Decisions = d.Decisions()
	return it
}

// Append appends the encoding of the report.
func (r *Report) Append(b []byte) []byte {
	b = append(b, codecVersion)
	b = binary.AppendUvarint(b, uint64(r.Region))
	b = binary.AppendUvarint(b, uint64(r.Incarnation))
	b = binary.AppendUvarint(b, r.From)
	b = binary.AppendUvarint(b, r.Upto)
	b = binary.AppendUvarint(b, r.UptoTerm)
	b = binary.AppendUvarint(b, r.Cum)
	b = binary.AppendUvarint(b, uint64(len(r.Runs)))
	for _, x := range r.Runs {
		b = binary.AppendUvarint(b, x.Index)
		b = binary.AppendUvarint(b, uint64(x.Stamp))
		b = binary.AppendUvarint(b, x.Cum)
	}
	b = binary.AppendUvarint(b, r.Sealed)
	b = binary.AppendUvarint(b, uint64(len(r.Facts)))
	for i := range r.Facts {
		b = r.Facts[i].append(b)
	}
	return b
}

// Report reads a report.
func (d *Dec) Report() (r Report) {
	d.Version(codecVersion)
	r.Region = RegionID(d.Uvarint())
	r.Incarnation = d.uint32()
	r.From = d.Uvarint()
	r.Upto = d.Uvarint()
	r.UptoTerm = d.Uvarint()
	r.Cum = d.Uvarint()
	if n := d.Len(3); n > 0 {
		r.Runs = make([]Run, n)
		for i := range r.Runs {
			r.Runs[i] = Run{Index: d.Uvarint(), Stamp: Fence(d.Uvarint()), Cum: d.Uvarint()}
		}
	}
	r.Sealed = d.Uvarint()
	if n := d.Len(5); n > 0 {
		r.Facts = make([]Fact, n)
		for i := range r.Facts {
			r.Facts[i] = d.fact()
		}
	}
	return r
}

// Append appends the encoding of the mark.
func (m *Mark) Append(b []byte) []byte {
	b = append(b, codecVersion)
	b = binary.AppendUvarint(b, uint64(m.Cut))
	b = binary.AppendVarint(b, int64(m.Rev))
	b = binary.AppendVarint(b, int64(m.Floor))
	return binary.AppendUvarint(b, uint64(m.Fence))
}

// Mark reads a mark.
func (d *Dec) Mark() (m Mark) {
	d.Version(codecVersion)
	m.Cut = Cut(d.Uvarint())
	m.Rev = mvcc.Revision(d.Varint())
	m.Floor = mvcc.Revision(d.Varint())
	m.Fence = Fence(d.Uvarint())
	return m
}

// Append appends the encoding of the read point, which is that of a mark.
func (p *ReadPoint) Append(b []byte) []byte { return (*Mark)(p).Append(b) }

// ReadPoint reads a read point.
func (d *Dec) ReadPoint() ReadPoint { return ReadPoint(d.Mark()) }

// Append appends the encoding.
func (r *Restored) Append(b []byte) []byte {
	b = binary.AppendUvarint(b, r.ID)
	b = binary.AppendVarint(b, int64(r.Revision))
	return binary.AppendVarint(b, int64(r.Floor))
}

// Restored reads a Restored.
func (d *Dec) Restored() Restored {
	return Restored{ID: d.Uvarint(), Revision: mvcc.Revision(d.Varint()), Floor: mvcc.Revision(d.Varint())}
}

// AppendSettings appends the encoding of settings, or of changes to them.
func AppendSettings(b []byte, list []Setting) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, s := range list {
		b = AppendBytes(b, []byte(s.Name))
		b = AppendBool(b, s.Value != nil)
		if s.Value != nil {
			b = AppendBytes(b, s.Value)
		}
	}
	return b
}

// Settings reads settings; they do not alias the input.
func (d *Dec) Settings() []Setting {
	var list []Setting
	for n := d.Len(2); n > 0 && !d.Failed(); n-- {
		s := Setting{Name: string(d.Bytes())}
		if d.Bool() {
			s.Value = append([]byte{}, d.Bytes()...)
		}
		list = append(list, s)
	}
	return list
}

// AppendSpan appends the encoding of a span. A nil End ("no upper bound") and an empty one
// ("empty span") are different spans and stay different.
func AppendSpan(b []byte, s mvcc.Span) []byte {
	b = AppendBytes(b, s.Start)
	b = AppendBool(b, s.End != nil)
	if s.End != nil {
		b = AppendBytes(b, s.End)
	}
	return b
}

// Span reads a span; its slices share memory with the input.
func (d *Dec) Span() (s mvcc.Span) {
	s.Start = d.Bytes()
	if d.Bool() {
		if s.End = d.Bytes(); s.End == nil {
			s.End = []byte{}
		}
	}
	return s
}

// Append appends the encoding of the descriptor.
func (r *Descriptor) Append(b []byte) []byte {
	version := byte(codecVersion)
	if r.Origin.Region != 0 {
		version = descriptorOfSplit
	}
	if r.NextReplica != 0 || r.AutoSplit || !r.OnlyVoters() {
		version = descriptorWithRoles
	}
	if r.Recovered.Source != 0 {
		version = descriptorRecovered
	}
	b = append(b, version)
	b = binary.AppendUvarint(b, uint64(r.ID))
	b = AppendSpan(b, r.Span)
	b = binary.AppendUvarint(b, r.Epoch)
	b = binary.AppendUvarint(b, uint64(r.Incarnation))
	b = binary.AppendUvarint(b, uint64(len(r.Peers)))
	for _, p := range r.Peers {
		b = binary.AppendUvarint(b, uint64(p.Replica))
		b = binary.AppendUvarint(b, uint64(p.Store))
	}
	b = binary.AppendUvarint(b, r.StartIndex)
	b = binary.AppendUvarint(b, r.StartTerm)
	if version >= descriptorOfSplit {
		b = binary.AppendUvarint(b, uint64(r.Origin.Region))
		b = binary.AppendUvarint(b, r.Origin.Index)
	}
	if version >= descriptorWithRoles {
		b = AppendBool(binary.AppendUvarint(b, uint64(r.NextReplica)), r.AutoSplit)
		for _, p := range r.Peers {
			b = append(b, byte(p.Role))
		}
	}
	if version == descriptorRecovered {
		b = r.Recovered.Append(b)
	}
	return b
}

// Descriptor reads a descriptor. Its span is copied: descriptors outlive what they came in.
func (d *Dec) Descriptor() (r Descriptor) {
	version := d.Byte()
	if !d.Failed() && (version < codecVersion || version > descriptorRecovered) {
		d.Fail("descriptor of version %d", version)
	}
	r.ID = RegionID(d.Uvarint())
	s := d.Span()
	r.Span = mvcc.Span{Start: bytes.Clone(s.Start), End: bytes.Clone(s.End)}
	r.Epoch = d.Uvarint()
	r.Incarnation = d.uint32()
	if n := d.Len(2); n > 0 {
		r.Peers = make([]Peer, n)
		for i := range r.Peers {
			r.Peers[i] = Peer{Replica: raftid.ReplicaID(d.Uvarint()), Store: raftid.StoreID(d.Uvarint())}
		}
	}
	r.StartIndex = d.Uvarint()
	r.StartTerm = d.Uvarint()
	if version >= descriptorOfSplit {
		r.Origin = Origin{Region: RegionID(d.Uvarint()), Index: d.Uvarint()}
		if !d.Failed() && r.Origin.Region == 0 && (version == descriptorOfSplit || r.Origin.Index != 0) {
			d.Fail("split off no region")
		}
	}
	if version >= descriptorWithRoles {
		r.NextReplica, r.AutoSplit = raftid.ReplicaID(d.Uvarint()), d.Bool()
		for i := range r.Peers {
			if r.Peers[i].Role = Role(d.Byte()); r.Peers[i].Role > Demoting {
				d.Fail("peer role %d", r.Peers[i].Role)
			}
		}
	}
	if version == descriptorRecovered {
		r.Recovered = d.Recovered()
	}
	return r
}

// Append appends the encoding of the store.
func (s *Store) Append(b []byte) []byte {
	b = append(b, codecVersion)
	b = binary.AppendUvarint(b, uint64(s.ID))
	b = AppendBytes(b, []byte(s.Name))
	for _, urls := range [2][]string{s.PeerURLs, s.ClientURLs} {
		b = binary.AppendUvarint(b, uint64(len(urls)))
		for _, u := range urls {
			b = AppendBytes(b, []byte(u))
		}
	}
	return b
}

// Store reads a store.
func (d *Dec) Store() (s Store) {
	d.Version(codecVersion)
	s.ID = raftid.StoreID(d.Uvarint())
	s.Name = string(d.Bytes())
	for _, urls := range [2]*[]string{&s.PeerURLs, &s.ClientURLs} {
		for n := d.Len(1); n > 0; n-- {
			*urls = append(*urls, string(d.Bytes()))
		}
	}
	return s
}

func (d *Dec) uint32() uint32 {
	v := d.Uvarint()
	if v > 1<<32-1 {
		d.Fail("%d does not fit in 32 bits", v)
	}
	return uint32(v)
}

// Append appends the encoding, which has no version of its own.
func (h *CompactHash) Append(b []byte) []byte {
	b = binary.AppendVarint(b, int64(h.Rev))
	b = binary.AppendVarint(b, int64(h.Floor))
	return binary.AppendUvarint(b, uint64(h.Hash))
}

// CompactHash reads one.
func (d *Dec) CompactHash() CompactHash {
	return CompactHash{Rev: mvcc.Revision(d.Varint()), Floor: mvcc.Revision(d.Varint()), Hash: d.uint32()}
}
