package regionpb

import (
	"bytes"
	"encoding/binary"
	"slices"

	"braid/internal/scratch"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// The first byte of a raft entry's payload says what it is; it is the format's version too.
const (
	kindEntry  = 0x04 // an Entry; 0x01 was one without decisions and prepares, 0x03 without leases
	kindMetaV1 = 0x02 // an opaque command of the placement machine (single-group mode)
)

// Layout of an Entry, all numbers varints:
//
//	kind, flags, term, index, fence, count, commands, effects,
//	seals { number; region, incarnation, first n; per item cut, upto, term, cum, count, base, fence,
//	decisions { number; per decision attempt, revision+1 of a commit or 0 } },
//	[prepares { number; per prepare attempt, writes, participants }], [split { child, key }], for a report's facts
//	per command { effects; per effect flags, key, [detach] [lease] [version] [create] [value]; [records] },
//	per prepare { attempt, participants, locks, effects; per effect sub and the effect; records }
//
// The header and the seals come first and hold the counts, so that a replica summarises an entry
// when it is appended (Peek) without walking its values, and sizes its slices once. What comes behind them, the
// commands and the prepares, may be compressed (pack).
const (
	entResolves = 1 << 0 // an effect is of CreateResolve
	entPrepares = 1 << 1 // there are prepares
	entRecords  = 1 << 2 // commands have records of the system space
	entPacked   = 1 << 3 // commands and prepares are compressed
	entSplit    = 1 << 4 // there is a split
	entAuto     = 1 << 5 // and it is automatic (level 2)
	entBulk     = 1 << 6 // a prepare has a bulk effect (level 2)
	entImport   = 1 << 7 // an import takes the place of commands and prepares (level 6)

	effDelete   = 1 << 0
	effLease    = 1 << 1
	effKindBits = 2 // two bits of CreateKind from here
	effDetach   = 1 << 4
	effBulk     = 1 << 5 // a deletion has a range and a count, or a put keeps the value (level 2)
)

// Size is the exact length of the encoding.
func (e *Entry) Size() int {
	n := 2 + uvarintLen(e.Term) + uvarintLen(e.Index) + uvarintLen(uint64(e.Fence)) + uvarintLen(e.Count()) +
		uvarintLen(uint64(len(e.Commands))) + uvarintLen(uint64(e.effects())) + uvarintLen(uint64(len(e.Seals)))
	if len(e.Seals) > 0 {
		f := &e.Seals[0]
		n += uvarintLen(uint64(f.Region)) + uvarintLen(uint64(f.Incarnation)) + uvarintLen(f.N)
	}
	for i := range e.Seals {
		it := &e.Seals[i]
		n += uvarintLen(uint64(it.Cut)) + uvarintLen(it.Upto) + uvarintLen(it.UptoTerm) + uvarintLen(it.Cum) +
			uvarintLen(it.Count) + uvarintLen(uint64(it.Base)) + uvarintLen(uint64(it.Fence)) + uvarintLen(uint64(len(it.Decisions)))
		for _, x := range it.Decisions {
			n += uvarintLen(uint64(x.Attempt)) + uvarintLen(sealedOutcome(x))
		}
	}
	if len(e.Prepares) > 0 {
		n += uvarintLen(uint64(len(e.Prepares)))
	}
	for i := range e.Prepares {
		p := &e.Prepares[i]
		n += uvarintLen(uint64(p.Attempt)) + 1 + regionsSize(p.Participants) + p.Size()
	}
	if e.Split != nil {
		n += uvarintLen(uint64(e.Split.Child)) + bytesLen(e.Split.Key)
	}
	if e.Import != nil {
		n += e.Import.Size()
	}
	records := e.records()
	for i := range e.Commands {
		n += uvarintLen(uint64(len(e.Commands[i].Effects)))
		for j := range e.Commands[i].Effects {
			n += e.Commands[i].Effects[j].Size()
		}
		if records {
			n += recordsSize(e.Commands[i].Records)
		}
	}
	return n
}

// Size is the exact length of the effect in an entry.
func (f *Effect) Size() int {
	n := 1 + bytesLen(f.Key)
	if f.Detach != 0 {
		n += uvarintLen(zig(f.Detach))
	}
	if f.Range != nil {
		n += f.Range.size()
	}
	if f.Delete {
		return n
	}
	if f.Lease != 0 {
		n += uvarintLen(zig(f.Lease))
	}
	n += uvarintLen(uint64(f.Version))
	if f.CreateKind == CreateKnown {
		n += uvarintLen(uint64(f.Create))
	}
	return n + bytesLen(f.Value)
}

func (e *Entry) effects() (n int) {
	for i := range e.Commands {
		n += len(e.Commands[i].Effects)
	}
	return n
}

func (e *Entry) records() bool {
	for i := range e.Commands {
		if len(e.Commands[i].Records) > 0 {
			return true
		}
	}
	return false
}

func (e *Entry) resolves() bool {
	for i := range e.Commands {
		for j := range e.Commands[i].Effects {
			if f := &e.Commands[i].Effects[j]; f.CreateKind == CreateResolve && !f.Delete {
				return true
			}
		}
	}
	return false
}

// Encode returns the payload of the raft entry, which the caller may pass to scratch.Put. Seals must be contiguous.
func (e *Entry) Encode() []byte {
	plain := scratch.Get(e.Size())
	head := e.appendHead((*plain)[:0])
	*plain = e.appendBody(head)
	packed := pack(*plain, len(head))
	if packed == nil {
		return *plain
	}
	scratch.Put(plain)
	return *packed
}

// Append appends the encoding to b, not compressed.
func (e *Entry) Append(b []byte) []byte { return e.appendBody(e.appendHead(b)) }

// appendHead appends everything before the commands.
func (e *Entry) appendHead(b []byte) []byte {
	var flags byte
	if e.resolves() {
		flags |= entResolves
	}
	if len(e.Prepares) > 0 {
		flags |= entPrepares
	}
	if e.bulk() {
		flags |= entBulk
	}
	if e.records() {
		flags |= entRecords
	}
	if e.Split != nil {
		flags |= entSplit
		if e.Split.Auto {
			flags |= entAuto
		}
	}
	if e.Import != nil {
		flags |= entImport
	}
	b = append(b, kindEntry, flags)
	b = binary.AppendUvarint(b, e.Term)
	b = binary.AppendUvarint(b, e.Index)
	b = binary.AppendUvarint(b, uint64(e.Fence))
	b = binary.AppendUvarint(b, e.Count())
	b = binary.AppendUvarint(b, uint64(len(e.Commands)))
	b = binary.AppendUvarint(b, uint64(e.effects()))
	b = binary.AppendUvarint(b, uint64(len(e.Seals)))
	if len(e.Seals) > 0 {
		f := &e.Seals[0]
		b = binary.AppendUvarint(b, uint64(f.Region))
		b = binary.AppendUvarint(b, uint64(f.Incarnation))
		b = binary.AppendUvarint(b, f.N)
	}
	for i := range e.Seals {
		it := &e.Seals[i]
		b = binary.AppendUvarint(b, uint64(it.Cut))
		b = binary.AppendUvarint(b, it.Upto)
		b = binary.AppendUvarint(b, it.UptoTerm)
		b = binary.AppendUvarint(b, it.Cum)
		b = binary.AppendUvarint(b, it.Count)
		b = binary.AppendUvarint(b, uint64(it.Base))
		b = binary.AppendUvarint(b, uint64(it.Fence))
		b = binary.AppendUvarint(b, uint64(len(it.Decisions)))
		for _, x := range it.Decisions {
			b = binary.AppendUvarint(b, uint64(x.Attempt))
			b = binary.AppendUvarint(b, sealedOutcome(x))
		}
	}
	if len(e.Prepares) > 0 {
		b = binary.AppendUvarint(b, uint64(len(e.Prepares)))
	}
	for i := range e.Prepares {
		p := &e.Prepares[i]
		b = binary.AppendUvarint(b, uint64(p.Attempt))
		b = pdpb.AppendBool(b, len(p.Effects) > 0)
		b = pdpb.AppendRegions(b, p.Participants)
	}
	if e.Split != nil {
		b = pdpb.AppendBytes(binary.AppendUvarint(b, uint64(e.Split.Child)), e.Split.Key)
	}
	return b
}

// appendBody appends the commands and the prepares.
func (e *Entry) appendBody(b []byte) []byte {
	if e.Import != nil {
		return e.Import.append(b)
	}
	records := e.records()
	for i := range e.Commands {
		b = binary.AppendUvarint(b, uint64(len(e.Commands[i].Effects)))
		for j := range e.Commands[i].Effects {
			b = e.Commands[i].Effects[j].append(b)
		}
		if records {
			b = appendRecords(b, e.Commands[i].Records)
		}
	}
	for i := range e.Prepares {
		b = e.Prepares[i].append(b)
	}
	return b
}

// sealedOutcome is a decision's outcome in a seal.
func sealedOutcome(x pdpb.Decision) uint64 {
	if x.Commit {
		return uint64(x.Rev) + 1
	}
	return 0
}

func (f *Effect) append(b []byte) []byte {
	flags := byte(f.CreateKind) << effKindBits
	if f.Delete {
		flags = effDelete
	} else if f.Lease != 0 {
		flags |= effLease
	}
	if f.Detach != 0 {
		flags |= effDetach
	}
	if f.Bulk() {
		flags |= effBulk
	}
	b = pdpb.AppendBytes(append(b, flags), f.Key)
	if f.Detach != 0 {
		b = binary.AppendUvarint(b, zig(f.Detach))
	}
	if f.Range != nil {
		b = f.Range.append(b)
	}
	if f.Delete {
		return b
	}
	if f.Lease != 0 {
		b = binary.AppendUvarint(b, zig(f.Lease))
	}
	b = binary.AppendUvarint(b, uint64(f.Version))
	if f.CreateKind == CreateKnown {
		b = binary.AppendUvarint(b, uint64(f.Create))
	}
	return pdpb.AppendBytes(b, f.Value)
}

// Summary is what a replica must know of an entry before it may apply it.
type Summary struct {
	Term, Index uint64
	Fence       pdpb.Fence
	Count       uint64 // revisions it consumes unless void; recounted at apply (O3)
	Commands    int
	Size        int  // bytes of the entry, not compressed
	Meta        bool // a command of the placement machine, not of the region
	Resolves    bool // an effect is of CreateResolve
	Records     bool // commands have records of the system space
	Bulk        bool // a prepare has a bulk effect
	Import      bool
	Seals       []pdpb.Item
	Facts       []pdpb.Fact // prepares, or a split; without index and stamp

	packed bool // what follows the head is compressed
}

// Silent says whether the entry has nothing to order (O2). An empty payload is silent.
func (s *Summary) Silent() bool { return s.Commands == 0 && len(s.Facts) == 0 && !s.Meta && !s.Import }

// Peek reads the head of a payload. An empty payload (the entry that opens a term) gives an
// empty summary.
func Peek(data []byte) (Summary, error) {
	var s Summary
	if len(data) == 0 {
		return s, nil
	}
	s.Size = len(data)
	if data[0] == kindMetaV1 {
		s.Meta = true
		return s, nil
	}
	d := newDecoder(data)
	d.head(&s)
	if s.packed {
		s.Size += d.unpackedLen() - len(d.Rest())
	}
	return s, d.Err()
}

// head reads everything before the commands and returns the total number of effects. It reuses the slices of s, which
// must be empty.
func (d *decoder) head(s *Summary) (effects int) {
	d.Version(kindEntry)
	flags := d.Byte()
	if flags&entImport != 0 && flags&^entPacked != entImport || flags&(entSplit|entAuto) == entAuto {
		d.Fail("entry flags")
	}
	s.Resolves, s.Records, s.packed = flags&entResolves != 0, flags&entRecords != 0, flags&entPacked != 0
	s.Bulk, s.Import = flags&entBulk != 0, flags&entImport != 0
	s.Term, s.Index, s.Fence, s.Count = d.Uvarint(), d.Uvarint(), pdpb.Fence(d.Uvarint()), d.Uvarint()
	s.Commands, effects = int(d.Uvarint()), int(d.Uvarint()) // DecodeEntry holds them against the body
	if n := d.Len(8); n > 0 {
		region, inc, first := RegionID(d.Uvarint()), uint32(d.Uvarint()), d.Uvarint()
		s.Seals = slices.Grow(s.Seals, n)[:n]
		for i := range s.Seals {
			s.Seals[i] = pdpb.Item{Region: region, Incarnation: inc, N: first + uint64(i),
				Cut: pdpb.Cut(d.Uvarint()), Upto: d.Uvarint(), UptoTerm: d.Uvarint(), Cum: d.Uvarint(),
				Count: d.Uvarint(), Base: mvcc.Revision(d.Uvarint()), Fence: pdpb.Fence(d.Uvarint()),
				Decisions: d.sealedDecisions(s.Seals[i].Decisions[:0])}
		}
	}
	if flags&entPrepares != 0 {
		n := d.Len(3)
		if n == 0 {
			d.Fail("prepares")
		}
		s.Facts = slices.Grow(s.Facts, n)
		for range n {
			attempt := pdpb.AttemptID(d.Uvarint())
			s.Facts = append(s.Facts, pdpb.Fact{Attempt: attempt, Writes: d.Bool(), Participants: d.participants(attempt)})
		}
	}
	if flags&entSplit != 0 {
		if s.Commands > 0 || len(s.Facts) > 0 {
			d.Fail("split beside others")
		}
		s.Facts = []pdpb.Fact{{Child: RegionID(d.Uvarint()), Key: bytes.Clone(d.Bytes()), Auto: flags&entAuto != 0}}
		if s.Facts[0].Child == 0 || len(s.Facts[0].Key) == 0 {
			d.Fail("split")
		}
	}
	return effects
}

func (d *decoder) sealedDecisions(list []pdpb.Decision) []pdpb.Decision {
	n := d.Len(2)
	list = slices.Grow(list, n)
	for range n {
		x := pdpb.Decision{Attempt: pdpb.AttemptID(d.Uvarint())}
		if outcome := d.Uvarint(); outcome > 0 {
			x.Commit, x.Rev = true, mvcc.Revision(outcome-1)
		}
		list = append(list, x)
	}
	return list
}

// effectsKeptMax is how many effects an entry that is reused may keep room for.
const effectsKeptMax = 16 << 10

// Clear drops all references to the payloads that were decoded into e, and keeps the room for the next. An idle replica
// would otherwise keep them alive.
func (e *Entry) Clear() {
	if cap(e.arena) > effectsKeptMax {
		*e = Entry{}
		return
	}
	clear(e.arena)
	clear(e.Commands)
	clear(e.facts)
	*e = Entry{Seals: e.Seals[:0], Commands: e.Commands[:0], arena: e.arena[:0], facts: e.facts[:0]}
}

// DecodeEntry reads a payload made by Encode into e, whose slices it reuses. Keys and values may
// alias data, which must not change while they are in use.
func DecodeEntry(data []byte, e *Entry) error {
	e.Clear()
	d := newDecoder(data)
	s := Summary{Seals: e.Seals, Facts: e.facts}
	total := d.head(&s)
	if s.packed {
		d.unpack()
	}
	// Each command takes a byte at least, and each effect two.
	if uint(s.Commands) > uint(len(d.Rest())) || uint(total) > uint(len(d.Rest())/2) || s.Import && s.Commands > 0 {
		d.Fail("count")
	}
	if d.Err() != nil {
		return d.Err()
	}
	e.Term, e.Index, e.Fence, e.Seals, e.facts = s.Term, s.Index, s.Fence, s.Seals, s.Facts
	e.Commands = slices.Grow(e.Commands, s.Commands)[:s.Commands]
	e.arena = slices.Grow(e.arena, total)[:total]
	free := e.arena
	for i := range e.Commands {
		n := d.Len(2)
		if n > len(free) {
			d.Fail("effects")
		}
		if d.Err() != nil {
			return d.Err()
		}
		e.Commands[i].Effects = free[:n:n]
		for j := range n {
			if free[j] = d.effect(); free[j].Bulk() {
				d.Fail("bulk effect in a command")
			}
		}
		free = free[n:]
		e.Commands[i].Records = nil
		if s.Records {
			e.Commands[i].Records = d.records()
		}
	}
	if len(free) != 0 {
		d.Fail("effects")
	}
	if s.Import {
		e.Import = d.imported(s.Count)
	}
	for i := range s.Facts {
		f := &s.Facts[i]
		if f.Child != 0 {
			e.Split = &Split{Key: f.Key, Child: f.Child, Auto: f.Auto}
			break
		}
		e.Prepares = slices.Grow(e.Prepares, len(s.Facts)-i) // not reused: what is prepared outlives the entry
		p := d.prepared(f.Participants)
		if p.Attempt != f.Attempt || (len(p.Effects) > 0) != f.Writes || !slices.Equal(p.Participants, f.Participants) {
			d.Fail("prepare")
		}
		e.Prepares = append(e.Prepares, p)
	}
	if err := d.Done(); err != nil {
		return err
	}
	if e.bulk() != s.Bulk {
		return corrupt("bulk flag")
	}
	if e.Count() != s.Count {
		return corrupt("count")
	}
	return nil
}

func (d *decoder) effect() (f Effect) {
	flags := d.Byte()
	f.Key = d.Bytes()
	if flags&effDetach != 0 {
		if f.Detach = d.Varint(); f.Detach == 0 {
			d.Fail("detach")
		}
		flags &^= effDetach
	}
	bulk := flags&effBulk != 0
	flags &^= effBulk
	if flags&effDelete != 0 {
		f.Delete = true
		if bulk {
			f.Range = d.deleteRange()
		}
		if flags != effDelete {
			d.Fail("effect flags")
		}
		return f
	}
	f.CreateKind, f.KeepValue = CreateKind(flags>>effKindBits), bulk
	if f.CreateKind > CreateResolve {
		d.Fail("create kind")
	}
	if flags&effLease != 0 {
		f.Lease = d.Varint()
	}
	f.Version = int64(d.Uvarint())
	if f.CreateKind == CreateKnown {
		f.Create = mvcc.Revision(d.Uvarint())
	}
	f.Value = d.Bytes()
	return f
}

// EncodeMeta wraps a command of the placement machine for the log of a single-group store.
func EncodeMeta(payload []byte) []byte {
	return append(append(make([]byte, 0, 1+len(payload)), kindMetaV1), payload...)
}

// DecodeMeta returns the command, aliasing data; false when data is not one.
func DecodeMeta(data []byte) ([]byte, bool) {
	if len(data) == 0 || data[0] != kindMetaV1 {
		return nil, false
	}
	return data[1:], true
}
