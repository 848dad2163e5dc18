package regionpb

import (
	"encoding/binary"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// LockSpan is what an attempt of a transaction over several regions locks: keys it reads shared,
// keys it may write exclusively; or a lease (L2), shared to attach keys to it, exclusively to end it.
type LockSpan struct {
	Span      mvcc.Span // not of a lease
	Lease     int64     // 0: keys
	Exclusive bool
}

// Prepared is one region's part of an attempt that is prepared and not decided: what it locks and
// what a commit does. It is durable in the region's log, and then in its position (D1).
type Prepared struct {
	Attempt      pdpb.AttemptID
	Participants []RegionID // all of them, ascending
	Locks        []LockSpan
	Effects      []Effect // none when the region is only read (T2)
	// Subs are the effects' places among the events of the attempt's revision: the coordinator
	// counts over all regions, in the order in which the transaction names them (R1, C7).
	Subs []int64
	// Records are changes of the system space, which take place with a commit.
	Records []RecordEffect

	// enc is the encoding of one that was decoded, and must then not change: a position is written with each batch.
	enc []byte
}

// Size is the exact length of the encoding.
func (p *Prepared) Size() int {
	if p.enc != nil {
		return len(p.enc)
	}
	n := uvarintLen(uint64(p.Attempt)) + regionsSize(p.Participants) + recordsSize(p.Records) +
		uvarintLen(uint64(len(p.Locks))) + uvarintLen(uint64(len(p.Effects)))
	for i := range p.Locks {
		n += p.Locks[i].size()
	}
	for i := range p.Effects {
		n += uvarintLen(uint64(p.Subs[i])) + p.Effects[i].Size()
	}
	return n
}

func (p *Prepared) append(b []byte) []byte {
	if p.enc != nil {
		return append(b, p.enc...)
	}
	b = binary.AppendUvarint(b, uint64(p.Attempt))
	b = pdpb.AppendRegions(b, p.Participants)
	b = appendLocks(b, p.Locks)
	b = appendEffects(b, p.Effects, p.Subs)
	return appendRecords(b, p.Records)
}

// size is the length that appendLocks gives it.
func (l *LockSpan) size() int {
	switch {
	case l.Lease != 0:
		return 1 + uvarintLen(zig(l.Lease))
	case l.Span.End == nil:
		return 2 + bytesLen(l.Span.Start)
	}
	return 2 + bytesLen(l.Span.Start) + bytesLen(l.Span.End)
}

func appendLocks(b []byte, locks []LockSpan) []byte {
	b = binary.AppendUvarint(b, uint64(len(locks)))
	for i := range locks {
		l := &locks[i]
		var flags byte
		if l.Exclusive {
			flags |= lockExclusive
		}
		if l.Lease != 0 {
			b = binary.AppendUvarint(append(b, flags|lockLease), zig(l.Lease))
		} else {
			b = pdpb.AppendSpan(append(b, flags), l.Span)
		}
	}
	return b
}

const (
	lockExclusive = 1 << iota
	lockLease
)

func appendEffects(b []byte, effects []Effect, subs []int64) []byte {
	b = binary.AppendUvarint(b, uint64(len(effects)))
	for i := range effects {
		b = binary.AppendUvarint(b, uint64(subs[i]))
		b = effects[i].append(b)
	}
	return b
}

func (d *decoder) locks() []LockSpan {
	n := d.Len(2)
	if n == 0 {
		return nil
	}
	locks := make([]LockSpan, n)
	for i := range locks {
		flags := d.Byte()
		locks[i].Exclusive = flags&lockExclusive != 0
		switch flags &^ lockExclusive {
		case 0:
			locks[i].Span = d.Span()
		case lockLease:
			if locks[i].Lease = d.Varint(); locks[i].Lease == 0 {
				d.Fail("lock of no lease")
			}
		default:
			d.Fail("lock")
		}
	}
	return locks
}

func (d *decoder) subEffects() (effects []Effect, subs []int64) {
	n := d.Len(3)
	if n == 0 {
		return nil, nil
	}
	effects, subs = make([]Effect, n), make([]int64, n)
	for i := range effects {
		subs[i] = int64(d.Uvarint())
		effects[i] = d.effect()
		if effects[i].CreateKind == CreateResolve && !effects[i].Delete {
			// A locked key has no pending version whose number would have to be found (T1).
			d.Fail("create kind of a prepared effect")
		}
	}
	return effects, subs
}

// prepared reads what Prepared.append wrote; keys and values alias the input, slices do not. If its participants
// are the expected ones, it shares that list.
func (d *decoder) prepared(expected []RegionID) (p Prepared) {
	before := d.Rest()
	p.Attempt = pdpb.AttemptID(d.Uvarint())
	p.Participants = expected
	if !d.skipRegions(expected) {
		p.Participants = d.participants(p.Attempt)
	}
	p.Locks = d.locks()
	p.Effects, p.Subs = d.subEffects()
	p.Records = d.records()
	if d.Err() == nil {
		n := len(before) - len(d.Rest())
		p.enc = before[:n:n]
	}
	return p
}

// String prints the part in one stable line.
func (p *Prepared) String() string {
	s := fmt.Sprintf("t%d of %v", p.Attempt, p.Participants)
	for i := range p.Locks {
		mode := "r"
		if p.Locks[i].Exclusive {
			mode = "w"
		}
		s += fmt.Sprintf(" %s%v", mode, &p.Locks[i])
	}
	s += fmt.Sprintf(" effects=%d", len(p.Effects))
	if len(p.Records) > 0 {
		s += fmt.Sprintf(" records=%d", len(p.Records))
	}
	return s
}

// String prints what is locked, without the mode.
func (l *LockSpan) String() string {
	if l.Lease != 0 {
		return fmt.Sprintf("lease %x", uint64(l.Lease))
	}
	return l.Span.String()
}

// LockRequest asks a region's leader to lock spans for an attempt, all at once (T5).
type LockRequest struct {
	Region  RegionID
	Epoch   uint64
	Attempt pdpb.AttemptID
	// Age is the transaction's first attempt: lower ones go first, so that nobody starves by having
	// to try again.
	Age   pdpb.AttemptID
	Locks []LockSpan
	// Term, if not 0: only a leader of that term may grant (L5).
	Term uint64
	// Heads: the grant is to say what the single keys among the locks are.
	Heads bool
	// Now: refuse with LockBusy where the attempt would have to wait for another one.
	Now bool
	// Fence is the one under which the request was permitted (F5).
	Fence pdpb.Fence
}

// LockID names a grant: a lock belongs to an attempt, a region and a term (T1). Seq tells grants
// of one term apart, so that a prepare cannot use a lock that was lost and taken anew.
type LockID struct {
	Term uint64
	Seq  uint64
}

// LockGrant is the answer to a LockRequest.
type LockGrant struct {
	ID LockID
	// Store is where the lock was requested, or 0. The sender sets it; it is not encoded.
	Store raftid.StoreID
	// Heads are the single keys among what is locked, in the order of the locks, without their values; one
	// that does not exist has version 0. They stay so while the lock is held. None unless they were asked for,
	// or when they are many: then they have to be read. A leader that is cut off may grant, and not know of the
	// newest; a prepare finds out (T1), so nothing may be answered from them without one.
	Heads []*mvccpb.KeyValue
	// Whole: the lock is of leases that are to be ended, and what follows is all that there is of them in the
	// region. It stays so while the lock is held. Without it, as when it is too much for an answer, it has
	// to be read.
	Whole    bool
	Records  []Lease      // those of the leases that are recorded there: their grants and spans only
	Attached []Attachment // the keys that are attached to the leases there
}

// Attachment is a key that is attached to a lease.
type Attachment struct {
	Lease int64
	Key   []byte
}

// PrepareRequest asks the leader that holds the attempt's lock to prepare it.
type PrepareRequest struct {
	Region       RegionID
	Attempt      pdpb.AttemptID
	Lock         LockID
	Participants []RegionID // ascending
	Effects      []Effect
	Subs         []int64
	Records      []RecordEffect
	// LockedAs, if not 0, is the id under which the attempt took its lock (T10).
	LockedAs pdpb.AttemptID
	Store    raftid.StoreID // of the grant; not encoded
}

// ReleaseRequest gives up an attempt's lock that was not prepared. A renewal names its lock in the same way.
type ReleaseRequest struct {
	Region  RegionID
	Attempt pdpb.AttemptID
	Store   raftid.StoreID // of the grant; not encoded
}

// AppendLockRequest appends the encoding of r to b.
func AppendLockRequest(b []byte, r *LockRequest) []byte {
	b = append(b, lockV4)
	b = binary.AppendUvarint(b, uint64(r.Region))
	b = binary.AppendUvarint(b, r.Epoch)
	b = binary.AppendUvarint(b, uint64(r.Attempt))
	b = binary.AppendUvarint(b, uint64(r.Age))
	b = binary.AppendUvarint(b, r.Term)
	b = pdpb.AppendBool(pdpb.AppendBool(b, r.Now), r.Heads)
	b = binary.AppendUvarint(b, uint64(r.Fence+1))
	return appendLocks(b, r.Locks)
}

// DecodeLockRequest reads what AppendLockRequest wrote. The result aliases data.
func DecodeLockRequest(data []byte) (*LockRequest, error) {
	d := newDecoder(data)
	d.Version(lockV4)
	r := &LockRequest{Region: RegionID(d.Uvarint()), Epoch: d.Uvarint(), Attempt: pdpb.AttemptID(d.Uvarint()),
		Age: pdpb.AttemptID(d.Uvarint()), Term: d.Uvarint(), Now: d.Bool(), Heads: d.Bool(), Fence: pdpb.Fence(d.Uvarint()) - 1, Locks: d.locks()}
	return r, d.Done()
}

// AppendLockResponse appends the answer to a lock request: g, or err when it is not nil.
func AppendLockResponse(b []byte, g *LockGrant, err error) []byte {
	b = append(b, lockV4)
	if err != nil {
		return appendError(append(b, 1), err)
	}
	b = binary.AppendUvarint(append(b, 0), g.ID.Term)
	b = appendKVs(binary.AppendUvarint(b, g.ID.Seq), g.Heads)
	b = pdpb.AppendBool(b, g.Whole)
	if !g.Whole {
		return b
	}
	b = binary.AppendUvarint(b, uint64(len(g.Records)))
	for i := range g.Records {
		b = binary.AppendUvarint(b, zig(g.Records[i].ID))
		b = pdpb.AppendBytes(b, g.Records[i].Record.Append(nil))
	}
	b = binary.AppendUvarint(b, uint64(len(g.Attached)))
	for i := range g.Attached {
		b = pdpb.AppendBytes(binary.AppendUvarint(b, zig(g.Attached[i].Lease)), g.Attached[i].Key)
	}
	return b
}

// lockV4: V1 said nothing of leases, V2 nothing of single keys, V3 nothing of the fence.
const lockV4 = 4

// DecodeLockResponse reads what AppendLockResponse wrote; an error of the region comes back as
// *Error, damage as ErrCorrupt. The result aliases data.
func DecodeLockResponse(data []byte) (g LockGrant, err error) {
	d := newDecoder(data)
	d.Version(lockV4)
	if failed := d.Bool(); d.Err() == nil && failed {
		return g, d.error()
	}
	g = LockGrant{ID: LockID{Term: d.Uvarint(), Seq: d.Uvarint()}, Heads: d.kvs(), Whole: d.Bool()}
	if !g.Whole {
		return g, d.Done()
	}
	for n := d.Len(2); n > 0; n-- {
		id := d.Varint()
		rec, err := DecodeLeaseRecord(d.Bytes())
		if err != nil {
			d.Fail("record of a lease")
		}
		g.Records = append(g.Records, Lease{ID: id, Record: rec})
	}
	for n := d.Len(2); n > 0; n-- {
		g.Attached = append(g.Attached, Attachment{Lease: d.Varint(), Key: d.Bytes()})
	}
	return g, d.Done()
}

// prepareRenamed is the version of a prepare request that begins with LockedAs.
const prepareRenamed = 2

// AppendPrepareRequest appends the encoding of r to b.
func AppendPrepareRequest(b []byte, r *PrepareRequest) []byte {
	if r.LockedAs == 0 {
		b = append(b, rpcV1)
	} else {
		b = binary.AppendUvarint(append(b, prepareRenamed), uint64(r.LockedAs))
	}
	for _, v := range [...]uint64{uint64(r.Region), uint64(r.Attempt), r.Lock.Term, r.Lock.Seq} {
		b = binary.AppendUvarint(b, v)
	}
	b = pdpb.AppendRegions(b, r.Participants)
	b = appendEffects(b, r.Effects, r.Subs)
	return appendRecords(b, r.Records)
}

// DecodePrepareRequest reads what AppendPrepareRequest wrote. The result aliases data.
func DecodePrepareRequest(data []byte) (*PrepareRequest, error) {
	d := newDecoder(data)
	r := &PrepareRequest{}
	if version := d.Byte(); version == prepareRenamed {
		r.LockedAs = pdpb.AttemptID(d.Uvarint())
	} else if version != rpcV1 {
		d.Fail("prepare request version %d", version)
	}
	r.Region, r.Attempt = RegionID(d.Uvarint()), pdpb.AttemptID(d.Uvarint())
	r.Lock = LockID{Term: d.Uvarint(), Seq: d.Uvarint()}
	r.Participants = d.participants(r.Attempt)
	r.Effects, r.Subs = d.subEffects()
	r.Records = d.records()
	return r, d.Done()
}

// AppendPrepareResponse appends the answer to a prepare: the revision of the commit, or err. An
// abort is an error with the code Aborted.
func AppendPrepareResponse(b []byte, rev mvcc.Revision, err error) []byte {
	b = append(b, rpcV1)
	if err != nil {
		return appendError(append(b, 1), err)
	}
	return binary.AppendUvarint(append(b, 0), uint64(rev))
}

// DecodePrepareResponse reads what AppendPrepareResponse wrote.
func DecodePrepareResponse(data []byte) (mvcc.Revision, error) {
	d := newDecoder(data)
	d.Version(rpcV1)
	if failed := d.Bool(); d.Err() == nil && failed {
		return 0, d.error()
	}
	rev := mvcc.Revision(d.Uvarint())
	return rev, d.Done()
}

// AppendReleaseRequest appends the encoding of r to b. Its answer is empty.
func AppendReleaseRequest(b []byte, r *ReleaseRequest) []byte {
	b = binary.AppendUvarint(append(b, rpcV1), uint64(r.Region))
	return binary.AppendUvarint(b, uint64(r.Attempt))
}

// DecodeReleaseRequest reads what AppendReleaseRequest wrote.
func DecodeReleaseRequest(data []byte) (*ReleaseRequest, error) {
	d := newDecoder(data)
	d.Version(rpcV1)
	r := &ReleaseRequest{Region: RegionID(d.Uvarint()), Attempt: pdpb.AttemptID(d.Uvarint())}
	return r, d.Done()
}

func regionsSize(list []RegionID) int {
	n := uvarintLen(uint64(len(list)))
	for _, id := range list {
		n += uvarintLen(uint64(id))
	}
	return n
}

// skipRegions reads a list if it is the one given, and otherwise nothing.
func (d *decoder) skipRegions(list []RegionID) bool {
	ahead := *d
	same := ahead.Uvarint() == uint64(len(list))
	for _, id := range list {
		same = same && ahead.Uvarint() == uint64(id)
	}
	if same {
		*d = ahead
	}
	return same
}

func (d *decoder) participants(attempt pdpb.AttemptID) []RegionID {
	list := d.Participants(attempt)
	if !slices.IsSorted(list) {
		d.Fail("regions out of order")
	}
	return list
}
