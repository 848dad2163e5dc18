package restore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"iter"
	"time"

	"braid/cmd/internal/backup/repository"
	"braid/internal/extsort"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// leaseSorter gathers what is known of each lease: its changes in order, and then its keys in order.
type leaseSorter struct {
	records extsort.Sorter
	// listed is the position of the last complete list. Leases that were last mentioned before it have ended.
	listed     repository.Position
	key, value []byte
}

const (
	leaseChange = iota
	leaseKey
)

func (s *leaseSorter) add(ctx context.Context, at repository.Position, l repository.Lease) error {
	s.value = binary.AppendVarint(binary.AppendVarint(append(s.value[:0], leaseChange), int64(at)), l.TTL)
	s.value = pdpb.AppendBool(pdpb.AppendBool(s.value, l.Ended), l.Retired)
	return s.put(ctx, l.ID)
}

func (s *leaseSorter) attach(ctx context.Context, id int64, key []byte) error {
	s.value = pdpb.AppendBytes(append(s.value[:0], leaseKey), key)
	return s.put(ctx, id)
}

func (s *leaseSorter) put(ctx context.Context, id int64) error {
	s.key = binary.BigEndian.AppendUint64(s.key[:0], uint64(id))
	return s.records.Add(ctx, s.key, s.value)
}

// each visits the leases that have not ended, or have keys (J8). The TTL is 0 if it is unknown. A lease gets a span
// for each range with its keys, of which the last may cover several (L1).
func (s *leaseSorter) each(ctx context.Context, rangeOf func([]byte) int, visit func(int64, regionpb.LeaseRecord) error) error {
	var id int64
	var rec regionpb.LeaseRecord
	var alive bool
	finish := func() error {
		if !alive {
			return nil
		}
		return visit(id, rec)
	}
	for r, err := range s.records.All(ctx) {
		if err != nil {
			return err
		}
		if next := int64(binary.BigEndian.Uint64(r.Key)); next != id {
			if err := finish(); err != nil {
				return err
			}
			id, rec, alive = next, regionpb.LeaseRecord{}, false
		}
		d := pdpb.NewDec(r.Value)
		if d.Byte() == leaseChange {
			at := repository.Position(d.Varint())
			rec.TTL, rec.Remaining = d.Varint(), 0
			alive = !d.Bool() && at >= s.listed
			if d.Bool() {
				rec.Retire()
			}
		} else {
			key := bytes.Clone(d.Bytes())
			if !alive { // an end follows the deletion of the lease's keys, so this is another grant of its id
				rec.TTL, rec.Remaining = 0, 0
			}
			if n := len(rec.Spans); n == 0 || n < spansMax && rangeOf(rec.Spans[n-1].Start) != rangeOf(key) {
				rec.Spans = append(rec.Spans, mvcc.Span{Start: key})
			}
			rec.Spans[len(rec.Spans)-1].End, alive = mvcc.Key(key).End, true
		}
		if err := d.Done(); err != nil {
			return err
		}
	}
	return finish()
}

// searchFor is how long a current backup may need to poll a lease. A pause of the log counts as searchPause at most.
const (
	searchFor   = 5 * time.Minute
	searchPause = 5 * time.Second
)

// findLater returns the TTLs that are unknown at a point, and that the log after it has (J8).
func (s *leaseSorter) findLater(ctx context.Context, later iter.Seq2[*repository.Record, error]) (map[int64]int64, error) {
	// held says that the lease's first key is still there, so that its id cannot have been granted again.
	held, holders, ttls := map[int64]bool{}, map[string]int64{}, map[int64]int64{}
	err := s.each(ctx, func([]byte) int { return 0 }, func(id int64, rec regionpb.LeaseRecord) error {
		if rec.TTL == 0 && len(rec.Spans) > 0 {
			held[id], holders[string(rec.Spans[0].Start)] = true, id
		}
		return nil
	})
	if err != nil || len(held) == 0 {
		return nil, err
	}
	var entry repository.Entry
	var complete, listed bool // the entry is the first complete list; there has been one
	var searched time.Duration
	for r, err := range later {
		if errors.Is(err, repository.ErrDamaged) { // the remaining leases are reported as unknown
			break
		} else if err != nil {
			return nil, err
		}
		if r.Position != entry.Position {
			entry, complete = r.Entry, r.Kind == repository.KindAllLeases && !listed
			if listed = listed || complete; time.Duration(r.Time-r.After) < searchPause {
				searched += min(time.Duration(r.Time-r.Previous), searchPause)
			}
		}
		switch r.Kind {
		case repository.KindVersion:
			if id := holders[string(r.Version.Key)]; held[id] && r.Version.Lease != id {
				held[id] = false
			}
		case repository.KindLease:
			// The list with which a run begins comes from the same time as its lookups.
			if same, wanted := held[r.Lease.ID]; same || wanted && complete {
				ttls[r.Lease.ID] = r.Lease.TTL
			}
			delete(held, r.Lease.ID)
		}
		if len(held) == 0 || searched > searchFor {
			break
		}
	}
	return ttls, nil
}
