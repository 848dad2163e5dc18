package regionpb

import (
	"encoding/binary"
	"fmt"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// LeaseRecord is a lease as it is recorded. The record lies in the region that owns LeasePlace; only
// ordered entries change it.
type LeaseRecord struct {
	// Grant is who the lease is among all that ever have its id (L7): a number that nobody else drew.
	Grant uint64
	// TTL is what was granted, in seconds.
	TTL int64
	// Remaining is how many seconds were left at the last checkpoint; 0: all of TTL. It is negated in a
	// retired lease, which releases through 0.8 and etcd read as 0.
	Remaining int64
	// Spans are those of the regions that registered, besides the record's own (L1): all attached
	// keys lie in them or in the region that owns the record now.
	Spans []mvcc.Span
}

// Retired reports whether the lease is from before a loss of writes. Its holder may have lost a lock, so it cannot be
// renewed, and runs out (L16).
func (l *LeaseRecord) Retired() bool { return l.Remaining < 0 }

// Retire keeps the lease from being renewed.
func (l *LeaseRecord) Retire() { l.Remaining = -max(l.Left(), 1) }

// Left returns the seconds that the lease had at its last checkpoint, or its TTL without one.
func (l *LeaseRecord) Left() int64 {
	if l.Remaining == 0 {
		return l.TTL
	}
	return max(l.Remaining, -l.Remaining)
}

// Checkpoint records the seconds that are left, or all of them for 0. A negative number retires the lease, and nothing
// takes that back.
func (l *LeaseRecord) Checkpoint(remaining int64) {
	switch {
	case remaining < 0:
		l.Retire()
	case !l.Retired():
		l.Remaining = remaining
	case remaining > 0:
		l.Remaining = -remaining
	}
}

// AddSpan says that keys may lie in a span too; false when the record says so already.
func (l *LeaseRecord) AddSpan(span mvcc.Span) bool {
	if slices.ContainsFunc(l.Spans, func(s mvcc.Span) bool { return s.Covers(span) }) {
		return false
	}
	spans := []mvcc.Span{span}
	for _, s := range l.Spans {
		if !span.Covers(s) {
			spans = append(spans, s)
		}
	}
	l.Spans = spans
	return true
}

// Lease is a lease with its record.
type Lease struct {
	ID     int64
	Record *LeaseRecord
}

// LeasePlace is where in the key space a lease's record lies. Ids are mixed, so that records spread
// over regions however ids are chosen. Adjacent places for consecutive ids would make inserts cheaper,
// but send a burst of grants to one region.
func LeasePlace(id int64) []byte {
	x := uint64(id) + 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return binary.BigEndian.AppendUint64(nil, x^x>>31)
}

// HasLeasePlace reports whether a span contains a LeasePlace, which can be any key of eight bytes.
func HasLeasePlace(span mvcc.Span) bool {
	var first [8]byte
	if copy(first[:], span.Start) < len(span.Start) {
		next := binary.BigEndian.Uint64(first[:]) + 1 // 0 after the last place, and then below the span
		binary.BigEndian.PutUint64(first[:], next)
	}
	return span.Contains(first[:])
}

// LeaseKey names a lease's record.
func LeaseKey(id int64) mvcc.RecordKey {
	return mvcc.RecordKey{Kind: mvcc.RecordLease, At: LeasePlace(id), ID: id}
}

// RegisteredKey names the record by which a region that begins at start may attach keys to a lease.
func RegisteredKey(start []byte, id int64) mvcc.RecordKey {
	return mvcc.RecordKey{Kind: mvcc.RecordRegistered, At: start, ID: id}
}

// leaseV2: V1 did not tell leases of one id apart.
const leaseV2 = 2

// Append appends the encoding to b.
func (l *LeaseRecord) Append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, leaseV2), l.Grant)
	b = binary.AppendUvarint(b, zig(l.TTL))
	b = binary.AppendUvarint(b, zig(l.Remaining))
	b = binary.AppendUvarint(b, uint64(len(l.Spans)))
	for _, s := range l.Spans {
		b = pdpb.AppendSpan(b, s)
	}
	return b
}

// DecodeLeaseRecord reads what Append wrote; spans alias data.
func DecodeLeaseRecord(data []byte) (*LeaseRecord, error) {
	d := newDecoder(data)
	d.Version(leaseV2)
	l := &LeaseRecord{Grant: d.Uvarint(), TTL: d.Varint(), Remaining: d.Varint()}
	for n := d.Len(2); n > 0; n-- {
		l.Spans = append(l.Spans, d.Span())
	}
	return l, d.Done()
}

// String prints the record in one line.
func (l *LeaseRecord) String() string {
	s := fmt.Sprintf("ttl=%d", l.TTL)
	if l.Remaining != 0 {
		s += fmt.Sprintf(" remaining=%d", l.Remaining)
	}
	for _, span := range l.Spans {
		s += fmt.Sprintf(" %v", span)
	}
	return s
}

// RecordEffect is a change of a record of the system space, at its place in the order. It consumes
// no revision.
type RecordEffect struct {
	Key   mvcc.RecordKey
	Value []byte // empty removes the record
}

func (r *RecordEffect) size() int {
	return 1 + bytesLen(r.Key.At) + uvarintLen(zig(r.Key.ID)) + bytesLen(r.Value)
}

func (r *RecordEffect) append(b []byte) []byte {
	b = pdpb.AppendBytes(append(b, byte(r.Key.Kind)), r.Key.At)
	b = binary.AppendUvarint(b, zig(r.Key.ID))
	return pdpb.AppendBytes(b, r.Value)
}

func recordsSize(list []RecordEffect) int {
	n := uvarintLen(uint64(len(list)))
	for i := range list {
		n += list[i].size()
	}
	return n
}

func appendRecords(b []byte, list []RecordEffect) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for i := range list {
		b = list[i].append(b)
	}
	return b
}

func (d *decoder) records() []RecordEffect {
	n := d.Len(4)
	if n == 0 {
		return nil
	}
	list := make([]RecordEffect, n)
	for i := range list {
		list[i].Key = mvcc.RecordKey{Kind: mvcc.RecordKind(d.Byte()), At: d.Bytes(), ID: d.Varint()}
		list[i].Value = d.Bytes()
		if k := list[i].Key.Kind; k != mvcc.RecordLease && k != mvcc.RecordRegistered {
			d.Fail("record kind")
		}
	}
	return list
}

// LeaseOp is what a LeaseCommand does.
type LeaseOp uint8

const (
	// LeaseGrant makes the record, with Grant and TTL.
	LeaseGrant LeaseOp = iota + 1
	// LeaseRevoke removes leases whose keys all lie in the record's region, with their keys: its own
	// and those of More. Those that have ended, or are of another grant, are passed over, unless all do.
	LeaseRevoke
	// LeaseRegister adds Span to the record.
	LeaseRegister
	// LeaseCheckpoint records Remaining, and those of More; leases that have ended, or are of another
	// grant, are passed over.
	LeaseCheckpoint
	// LeaseAttach registers the region that contains Span.Start, with a token, as a put would.
	LeaseAttach
)

// LeaseCommand is a command on leases for the region that owns their records, LeaseAttach excepted.
type LeaseCommand struct {
	Op LeaseOp
	ID int64
	// Grant of a LeaseGrant is the one to record, not 0. Of a LeaseCheckpoint or LeaseRevoke it is the one
	// that is meant (L7); 0: whichever has the id.
	Grant     uint64
	TTL       int64 // LeaseGrant: seconds
	Remaining int64 // LeaseCheckpoint: seconds
	// Span is that of a LeaseRegister or LeaseAttach. A LeaseGrant registers it too, unless it is zero.
	Span mvcc.Span
	// Term, if not 0: only a leader of that term may execute it. Who decided that a lease is over
	// did so by the clock of that term (L5).
	Term uint64
	// More are further leases of a LeaseCheckpoint or LeaseRevoke, whose records lie in the same
	// region. A revocation says of none what it has left.
	More []LeaseLeft
	// Only makes a LeaseRevoke delete no other keys than Keys, which ascend: with others attached it is refused with LeaseHasMore.
	Only bool
	Keys [][]byte
	// WantSpans asks that a LeaseRevoke's refusal with LeaseSpread name the registered spans. It travels in place of
	// the TTL.
	WantSpans bool
}

// ManyLeases is a LeaseRevoke or LeaseCheckpoint of leases whose records lie in one region, at least
// one; with a term, only as that term's leader.
func ManyLeases(op LeaseOp, list []LeaseLeft, term uint64) *LeaseCommand {
	return &LeaseCommand{Op: op, ID: list[0].ID, Grant: list[0].Grant, Remaining: list[0].Remaining, Term: term, More: list[1:]}
}

// LeaseLeft is a lease of several, and what it has left.
type LeaseLeft struct {
	ID        int64
	Grant     uint64 // the one that is meant (L7); 0: whichever has the id
	Remaining int64  // seconds; 0 is all
}

// Leases are the leases of a LeaseRevoke or LeaseCheckpoint.
func (c *LeaseCommand) Leases() []LeaseLeft {
	return append(append(make([]LeaseLeft, 0, 1+len(c.More)), LeaseLeft{c.ID, c.Grant, c.Remaining}), c.More...)
}

// Means says whether a record, nil when there is none, is of the lease that is meant (L7).
func (l *LeaseLeft) Means(rec *LeaseRecord) bool {
	return rec != nil && (l.Grant == 0 || l.Grant == rec.Grant)
}

// LeaseToken shows that a region's leader was asked to register for a lease, and that nobody has
// locked the lease there for a revocation since (L3).
type LeaseToken struct {
	Lease int64
	Grant LockID
}

// wantSpansTTL encodes LeaseCommand.WantSpans.
const wantSpansTTL = -1

func appendLeaseCommand(b []byte, c *LeaseCommand) []byte {
	b = append(b, byte(c.Op))
	ttl := c.TTL
	if c.WantSpans {
		ttl = wantSpansTTL
	}
	for _, v := range [...]int64{c.ID, ttl, c.Remaining} {
		b = binary.AppendUvarint(b, zig(v))
	}
	b = binary.AppendUvarint(b, c.Grant)
	b = pdpb.AppendSpan(b, c.Span)
	b = binary.AppendUvarint(b, c.Term)
	b = binary.AppendUvarint(b, uint64(len(c.More)))
	for _, l := range c.More {
		b = binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(b, zig(l.ID)), l.Grant), zig(l.Remaining))
	}
	b = pdpb.AppendBool(b, c.Only)
	b = binary.AppendUvarint(b, uint64(len(c.Keys)))
	for _, k := range c.Keys {
		b = pdpb.AppendBytes(b, k)
	}
	return b
}

func (d *decoder) leaseCommand() *LeaseCommand {
	c := &LeaseCommand{Op: LeaseOp(d.Byte()), ID: d.Varint(), TTL: d.Varint(), Remaining: d.Varint(), Grant: d.Uvarint(), Span: d.Span(), Term: d.Uvarint()}
	for n := d.Len(3); n > 0; n-- {
		c.More = append(c.More, LeaseLeft{ID: d.Varint(), Grant: d.Uvarint(), Remaining: d.Varint()})
	}
	c.Only = d.Bool()
	for n := d.Len(1); n > 0; n-- {
		c.Keys = append(c.Keys, d.Bytes())
	}
	if c.Op < LeaseGrant || c.Op > LeaseAttach {
		d.Fail("lease command")
	}
	if c.Op == LeaseRevoke && c.TTL == wantSpansTTL {
		c.TTL, c.WantSpans = 0, true
	}
	return c
}

func appendTokens(b []byte, tokens []LeaseToken) []byte {
	b = binary.AppendUvarint(b, uint64(len(tokens)))
	for _, t := range tokens {
		b = binary.AppendUvarint(b, zig(t.Lease))
		b = binary.AppendUvarint(b, t.Grant.Term)
		b = binary.AppendUvarint(b, t.Grant.Seq)
	}
	return b
}

func (d *decoder) tokens() (tokens []LeaseToken) {
	for n := d.Len(3); n > 0; n-- {
		tokens = append(tokens, LeaseToken{Lease: d.Varint(), Grant: LockID{Term: d.Uvarint(), Seq: d.Uvarint()}})
	}
	return tokens
}
