package repository

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/objstore"
	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// Kind is the type of a record. The values are stored.
type Kind byte

// Upper-case kinds begin an entry. The others belong to the entry before them.
const (
	KindRevision Kind = 'R'
	KindVersion  Kind = 'v'
	// KindLeases changes some leases. KindAllLeases also ends those that it does not list.
	KindLeases    Kind = 'L'
	KindAllLeases Kind = 'A'
	KindLease     Kind = 'l'
	KindUsers     Kind = 'U'
	// KindFull marks the completion of a full backup.
	KindFull Kind = 'F'
	// kindUsersCheck follows KindUsers. It is stored as the end of lease 0, which release 0.3 reads and ignores.
	kindUsersCheck Kind = 'u'
)

func (k Kind) beginsEntry() bool { return k < 'a' }

// Entry is one step of a log. Times are Unix nanoseconds on the writer's clock, which may go back.
type Entry struct {
	Position Position
	// Revision is the source's revision after the entry.
	Revision mvcc.Revision
	// Time is when the entry was seen, and Previous when the one before it was.
	Time, Previous int64
	// After is when the source was last known to have no revision beyond the entries before this one.
	After int64
}

// Lease is a grant, or with Ended an expiry or a revocation. TTL is the granted time in seconds.
type Lease struct {
	ID, TTL int64
	Ended   bool
	// Retired says that the grant cannot be renewed (L16). It is stored as an end of the lease directly before the grant,
	// which release 0.9 reads as a plain grant.
	Retired bool
}

// Record is the beginning of an entry, or one of its changes.
type Record struct {
	Kind Kind
	Entry
	Version mvcc.Version
	Lease   Lease
	Users   []pdpb.Setting
	check   UsersCheck
}

// Update is what a Builder has collected.
type Update struct {
	// Begin is set if the update begins a log.
	Begin *Origin
	// Segment holds the entries of Span. Both are empty if only the time has advanced.
	Segment []byte
	Span    Span
	Full    *Full
	Tip     Tip
}

// Builder encodes the entries of one log. It does no IO.
type Builder struct {
	update   Update
	raw, buf []byte
	last     *changes.Revision // whose cursor is not in the tip yet
}

// BeginLog starts a log after a position, with a revision that was read from the source.
func BeginLog(o Origin, after Position, first *changes.Revision, cursor changes.Cursor, users auth.State) *Builder {
	b := ContinueLog(Tip{Position: after, Time: first.Seen, Current: first.Seen, Auth: users, Users: UsersCheck{Confirmed: after + 1}})
	b.Revision(first)
	b.update.Begin, b.update.Tip.Cursor, b.last = &o, cursor, nil
	return b
}

// ContinueLog appends to a log.
func ContinueLog(tip Tip) *Builder { return &Builder{update: Update{Tip: tip}} }

// End returns the position and the revision of the last entry.
func (b *Builder) End() (Position, mvcc.Revision) {
	return b.update.Tip.Position, b.update.Tip.Cursor.Revision
}

// Tip returns the end of the log. Its cursor is complete only after Seal.
func (b *Builder) Tip() Tip { return b.update.Tip }

// Size returns the uncompressed bytes since the last Seal.
func (b *Builder) Size() int { return len(b.raw) }

// Confirm notes a time at which the source had no newer revision.
func (b *Builder) Confirm(at time.Time) { b.update.Tip.Current = at }

// Revision adds the next revision, which must not change until the next Seal.
func (b *Builder) Revision(r *changes.Revision) {
	b.update.Tip.Cursor, b.last = changes.Cursor{Revision: r.Number}, r
	b.entry(KindRevision, r.Seen)
	b.emit()
	for i := range r.Versions {
		v := &r.Versions[i]
		b.record(KindVersion, v.Sub, int64(v.Create), v.Version, v.Lease)
		b.buf = pdpb.AppendBytes(pdpb.AppendBytes(b.buf, v.Key), v.Value)
		b.emit()
	}
}

// Leases adds changes of leases, or with all a complete list.
func (b *Builder) Leases(at time.Time, leases []Lease, all bool) {
	kind := KindLeases
	if all {
		kind = KindAllLeases
	}
	b.entry(kind, at)
	b.emit()
	for _, l := range leases {
		if l.Retired {
			b.lease(Lease{ID: l.ID, TTL: l.TTL, Ended: true})
		}
		b.lease(l)
	}
}

func (b *Builder) lease(l Lease) {
	b.record(KindLease, l.ID, l.TTL)
	b.buf = pdpb.AppendBool(b.buf, l.Ended)
	b.emit()
}

// ConfirmUsers notes that the source reported the log's users after an entry was seen.
func (b *Builder) ConfirmUsers(after Position) {
	b.update.Tip.Users = UsersCheck{Confirmed: max(after, b.update.Tip.Users.Confirmed)}
}

// DoubtUsers notes that the source has other users, or has denied the backup.
func (b *Builder) DoubtUsers(at time.Time, denied bool) {
	check := &b.update.Tip.Users
	if !check.Outdated {
		b.Leases(at, nil, false) // ends the last confirmed point, also on an idle source
	}
	check.Outdated, check.Denied = true, check.Denied || denied
}

// Users adds all users and roles, and how far those before them were confirmed.
func (b *Builder) Users(at time.Time, users []pdpb.Setting) {
	b.update.Tip.Auth = auth.StateOf(users)
	b.entry(KindUsers, at)
	b.buf = pdpb.AppendSettings(b.buf, users)
	b.emit()
	check := Lease{TTL: int64(b.update.Tip.Users.Confirmed) << 1, Ended: true}
	if b.update.Tip.Users.Denied {
		check.TTL |= 1
	}
	b.lease(check)
}

// Full adds a full backup whose revision the log has. Seal must come before another.
func (b *Builder) Full(at time.Time, f Full) {
	b.entry(KindFull, at)
	b.emit()
	f.Added, f.Time = b.update.Tip.Position, at
	b.update.Full = &f
}

func (b *Builder) entry(kind Kind, at time.Time) {
	tip := &b.update.Tip
	now, previous := at.UnixNano(), tip.Time.UnixNano()
	tip.Position, tip.Time = tip.Position+1, at
	b.update.Span.extend(Span{tip.Position, tip.Position, tip.Cursor.Revision, min(now, previous), max(now, previous)})
	b.record(kind, int64(tip.Position), int64(tip.Cursor.Revision), now, now-previous, now-tip.Current.UnixNano())
}

func (b *Builder) record(kind Kind, numbers ...int64) {
	b.buf = append(b.buf[:0], byte(kind))
	for _, n := range numbers {
		b.buf = binary.AppendVarint(b.buf, n)
	}
}

func (b *Builder) emit() { b.raw = pdpb.AppendBytes(b.raw, b.buf) }

// windowBytes bounds the memory of compression.
const windowBytes = 1 << 20

var compressor = sync.OnceValues(func() (*zstd.Encoder, error) {
	return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(windowBytes), zstd.WithSingleSegment(false), zstd.WithEncoderCRC(false))
})

// Seal returns what was added since the last call. Each segment is compressed and encrypted by itself and preceded by
// its length, so a writer can join segments without a private key.
func (b *Builder) Seal(keys objstore.Keys) (Update, error) {
	if b.last != nil {
		b.update.Tip.Cursor, b.last = b.last.Cursor(), nil
	}
	u := b.update
	if len(b.raw) > 0 {
		z, err := compressor()
		if err != nil {
			return Update{}, err
		}
		data, err := keys.Encrypt(z.EncodeAll(b.raw, nil))
		if err != nil {
			return Update{}, err
		}
		u.Segment = pdpb.AppendBytes(nil, data)
	}
	b.update, b.raw = Update{Tip: u.Tip}, b.raw[:0]
	return u, nil
}

// decoder reads parts one record at a time, so that a large revision is never uncompressed as a whole.
type decoder struct {
	keys objstore.Keys
	zstd *zstd.Decoder
	in   *bufio.Reader
	buf  bytes.Buffer
}

func newDecoder(keys objstore.Keys) (*decoder, error) {
	z, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(windowBytes))
	return &decoder{keys: keys, zstd: z, in: bufio.NewReader(z)}, err
}

// decode yields the records of a part until yield returns false, and checks that they are those of its span.
func (d *decoder) decode(data []byte, span Span, yield func(*Record) bool) error {
	var r Record
	for segments := pdpb.NewDec(data); len(segments.Rest()) > 0; {
		segment := segments.Bytes()
		if err := segments.Err(); err != nil {
			return err
		}
		plain, err := d.keys.Decrypt(bytes.NewReader(segment))
		if err == nil {
			err = d.zstd.Reset(plain)
		}
		d.in.Reset(d.zstd)
		for err == nil {
			if err = d.next(&r, span.First); err == nil && !yield(&r) {
				return nil
			}
		}
		if !errors.Is(err, io.EOF) {
			return err
		}
	}
	if r.Position != span.Last || r.Revision != span.Revision {
		return fmt.Errorf("it ends at position %d and revision %d instead of %d and %d", r.Position, r.Revision, span.Last, span.Revision)
	}
	return nil
}

// next replaces r with the record that follows it. It returns io.EOF at the end of a segment.
func (d *decoder) next(r *Record, first Position) error {
	size, err := binary.ReadUvarint(d.in)
	if err != nil {
		return err
	}
	d.buf.Reset()
	if _, err := io.CopyN(&d.buf, d.in, int64(min(size, math.MaxInt64))); errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	} else if err != nil {
		return err
	}
	in, before := pdpb.NewDec(d.buf.Bytes()), r.Entry
	followsEnd, previous := r.Kind == KindLease && r.Lease.Ended, r.Lease.ID
	if r.Kind = Kind(in.Byte()); r.Kind.beginsEntry() {
		r.Position, r.Revision, r.Time = Position(in.Varint()), mvcc.Revision(in.Varint()), in.Varint()
		r.Previous, r.After = r.Time-in.Varint(), r.Time-in.Varint()
		if r.Position != max(before.Position+1, first) || before.Position != 0 && r.revisionBefore() != before.Revision {
			in.Fail("position %d with revision %d is out of order", r.Position, r.Revision)
		}
	}
	switch r.Kind {
	case KindVersion:
		r.Version = mvcc.Version{Mod: r.Revision, Sub: in.Varint(), Create: mvcc.Revision(in.Varint()), Version: in.Varint(),
			Lease: in.Varint(), Key: in.Bytes(), Value: in.Bytes()}
		if len(r.Version.Key) == 0 || r.Version.Check() != nil {
			in.Fail("invalid change at revision %d", r.Revision)
		}
	case KindLease:
		if r.Lease = (Lease{ID: in.Varint(), TTL: in.Varint(), Ended: in.Bool()}); r.Lease.ID == 0 {
			r.Kind, r.check = kindUsersCheck, UsersCheck{Confirmed: Position(r.Lease.TTL >> 1), Denied: r.Lease.TTL&1 != 0}
		}
		r.Lease.Retired = followsEnd && previous == r.Lease.ID && !r.Lease.Ended
	case KindUsers:
		r.Users = in.Settings()
	case KindRevision, KindLeases, KindAllLeases, KindFull:
	default:
		in.Fail("unknown record %q", byte(r.Kind))
	}
	return in.Done()
}

// revisionBefore returns the source's revision before the entry that r begins.
func (r *Record) revisionBefore() mvcc.Revision {
	if r.Kind == KindRevision {
		return r.Revision - 1
	}
	return r.Revision
}
