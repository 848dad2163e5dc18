// Package spaceclaim reserves disk space for the tombstones of a deletion before it is prepared. Each store keeps a
// Ledger of the claims on its own disk, and a transaction's coordinator reaches those through a Client.
package spaceclaim

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// undecidedMax is how long a claim lasts whose coordinator reports no outcome.
const undecidedMax = 2 * time.Minute

// Request claims space, or with Bytes of zero reports an outcome.
type Request struct {
	Attempt pdpb.AttemptID
	Bytes   int64
	Rev     mvcc.Revision // of the commit; 0 if the attempt failed
	Regions []pdpb.RegionID
}

const requestVersion = 1

// Encode returns the request as the payload of a peer call.
func (r Request) Encode() []byte {
	b := []byte{requestVersion}
	for _, v := range [...]uint64{uint64(r.Attempt), uint64(r.Bytes), uint64(r.Rev)} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	for _, id := range r.Regions {
		b = binary.BigEndian.AppendUint64(b, uint64(id))
	}
	return b
}

// Decode is the inverse of Encode.
func Decode(b []byte) (Request, error) {
	if len(b) < 1+3*8 || len(b)%8 != 1 || b[0] != requestVersion {
		return Request{}, errors.New("spaceclaim: malformed request")
	}
	word := func(i int) uint64 { return binary.BigEndian.Uint64(b[1+8*i:]) }
	r := Request{Attempt: pdpb.AttemptID(word(0)), Bytes: int64(word(1)), Rev: mvcc.Revision(word(2))}
	for i := 3; i < len(b)/8; i++ {
		r.Regions = append(r.Regions, pdpb.RegionID(word(i)))
	}
	return r, nil
}

// Ledger holds the claims on one disk. The zero value is empty. It is not safe for concurrent use.
type Ledger struct{ claims map[pdpb.AttemptID]claim }

type claim struct {
	Request
	made time.Time
}

// Disk is the state of a ledger's store.
type Disk struct {
	// Spare is the number of bytes that deletions may use.
	Spare int64
	// Applied reports whether a region's local replica has applied a revision, or is gone.
	Applied func(pdpb.RegionID, mvcc.Revision) bool
}

// Handle executes a request and returns the size of the largest claim that would have been granted. Claims share half of
// the spare space, because MVCC GC and LSM compaction need space too before they free any.
func (l *Ledger) Handle(r Request, now time.Time, disk Disk) (room int64) {
	if c, ok := l.claims[r.Attempt]; ok && r.Bytes == 0 && r.Rev != 0 {
		c.Rev = r.Rev
		l.claims[r.Attempt] = c
	} else {
		delete(l.claims, r.Attempt)
	}
	maps.DeleteFunc(l.claims, func(_ pdpb.AttemptID, c claim) bool {
		if c.Rev == 0 {
			return now.Sub(c.made) > undecidedMax
		}
		return !slices.ContainsFunc(c.Regions, func(id pdpb.RegionID) bool { return !disk.Applied(id, c.Rev) })
	})
	room = disk.Spare / 2
	for _, c := range l.claims {
		room -= c.Bytes
	}
	if r.Bytes > 0 && r.Bytes <= room {
		if l.claims == nil {
			l.claims = map[pdpb.AttemptID]claim{}
		}
		l.claims[r.Attempt] = claim{r, now}
	}
	return max(room, 0)
}
