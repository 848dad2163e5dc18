package changes

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// Final errors: the source cannot continue what has been read from it.
var (
	// ErrCompacted reports that the source no longer has revisions that have not been read.
	ErrCompacted = errors.New("the source has compacted revisions that were not read yet")
	// ErrDiverged reports that the source's history is not the one that was read.
	ErrDiverged = errors.New("the source's history has changed, as after a restore")
)

func compactedAt(floor mvcc.Revision) error {
	return fmt.Errorf("%w: its compaction revision is %d", ErrCompacted, floor)
}

// IsFinal reports whether err is ErrCompacted or ErrDiverged.
func IsFinal(err error) bool { return errors.Is(err, ErrCompacted) || errors.Is(err, ErrDiverged) }

// Revision is all changes of one revision.
type Revision struct {
	Number mvcc.Revision
	// Seen is when the stream had the revision and all before it, by the local clock.
	Seen time.Time
	// Versions has the last change of each key. Sub is its position among the source's events.
	Versions []mvcc.Version
}

// Size estimates the revision's memory in bytes.
func (r *Revision) Size() int {
	n := 64
	for i := range r.Versions {
		n += 96 + len(r.Versions[i].Key) + len(r.Versions[i].Value)
	}
	return n
}

// Normalize removes all but the last change of each key: etcd can change a key twice in one revision.
func (r *Revision) Normalize() {
	if len(r.Versions) < 2 {
		return
	}
	last := make(map[string]int, len(r.Versions))
	for i := range r.Versions {
		last[string(r.Versions[i].Key)] = i
	}
	kept := r.Versions[:0]
	for i, v := range r.Versions {
		if last[string(v.Key)] == i {
			kept = append(kept, v)
		}
	}
	r.Versions = kept
}

func (r *Revision) add(e *mvccpb.Event) error {
	kv := e.GetKv()
	v := mvcc.Version{Key: kv.GetKey(), Mod: r.Number, Sub: int64(len(r.Versions))}
	if e.Type == mvccpb.Event_PUT {
		v.Create, v.Version, v.Lease, v.Value = mvcc.Revision(kv.GetCreateRevision()), kv.GetVersion(), kv.GetLease(), kv.GetValue()
	}
	if len(v.Key) == 0 || v.Check() != nil || v.Tombstone() != (e.Type == mvccpb.Event_DELETE) {
		return fmt.Errorf("%w an invalid event for key %.64q at revision %d", errUnusable, v.Key, r.Number)
	}
	r.Versions = append(r.Versions, v)
	return nil
}

// Cursor names the last revision that was read, and identifies its changes. A source that was restored can pass the
// same revision again without a gap.
type Cursor struct {
	Revision mvcc.Revision `json:"revision"`
	// Puts and Deletes are sums of hashes, so the order of the changes does not matter. They are separate because a
	// compaction at the revision can remove its deletions.
	Puts    uint64 `json:"puts,string"`
	Deletes uint64 `json:"deletes,string"`
	// Compacted says that the deletions may be incomplete.
	Compacted bool `json:"compacted,omitempty"`
	// Shape is like Puts, but of versions and leases only, so it says nothing of keys and values. Zero may mean unknown.
	Shape uint64 `json:"shape,string,omitempty"`
	// Secret names the secret of Conceal, or is zero.
	Secret uint64 `json:"secret,string,omitempty"`
}

// Add includes a change of the cursor's revision.
func (c *Cursor) Add(v *mvcc.Version) {
	b := pdpb.AppendBytes(make([]byte, 0, 128), v.Key)
	keyBytes := len(b)
	for _, n := range [...]int64{int64(v.Create), v.Version, v.Lease} {
		b = binary.AppendVarint(b, n)
	}
	if !v.Tombstone() {
		shape := sha256.Sum256(b[keyBytes:])
		c.Shape += binary.BigEndian.Uint64(shape[:])
	}
	h := sha256.New()
	h.Write(b)
	h.Write(v.Value)
	if sum := binary.BigEndian.Uint64(h.Sum(b[:0])); v.Tombstone() {
		c.Deletes += sum
	} else {
		c.Puts += sum
	}
}

// Matches reports whether two cursors describe the same revision, as far as both know it.
func (c Cursor) Matches(o Cursor) bool {
	if c.Secret != o.Secret {
		return c.Revision == o.Revision && (c.Shape == o.Shape || c.Shape == 0 || o.Shape == 0)
	}
	return c.Revision == o.Revision && c.Puts == o.Puts && (c.Deletes == o.Deletes || c.Compacted || o.Compacted)
}

// Cursor returns the cursor of a reader that has this revision.
func (r *Revision) Cursor() Cursor {
	c := Cursor{Revision: r.Number}
	for i := range r.Versions {
		c.Add(&r.Versions[i])
	}
	return c
}
