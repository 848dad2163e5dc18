package restore

import (
	"bytes"
	"context"
	"encoding/binary"

	"braid/cmd/internal/rescue/extsort"
	"braid/cmd/internal/rescue/repository"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// UnknownLeaseTTL is given, in seconds, to a lease that has keys but ended before the backup could look it up.
const UnknownLeaseTTL = 60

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
	s.value = pdpb.AppendBool(s.value, l.Ended)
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
			id, rec = next, regionpb.LeaseRecord{}
		}
		d := pdpb.NewDec(r.Value)
		if d.Byte() == leaseChange {
			at := repository.Position(d.Varint())
			rec.TTL = d.Varint()
			alive = !d.Bool() && at >= s.listed
		} else {
			key := bytes.Clone(d.Bytes())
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
