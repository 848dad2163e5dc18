package router

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router/txn"
)

const (
	// sharedRevisionBytes is a quarter of the largest message that gRPC clients accept by default. A watcher gets a
	// revision in one message.
	sharedRevisionBytes = 1 << 20
	// deletionOverhead bounds what the event of a deletion with prev_kv takes besides the value and two copies of the key.
	deletionOverhead = 80
)

// errTooLargeToShare ends a measurement early.
var errTooLargeToShare = errors.New("router: the leases are too large to share a revision")

// Expirer is a Router whose expiries share a revision only while a watcher can receive it with prev_kv (L15).
type Expirer struct{ *Router }

// LeaseExpire divides the list until each part is small enough or a single lease, and passes it to Router.LeaseExpire.
func (e Expirer) LeaseExpire(ctx context.Context, list []regionpb.LeaseLeft, term uint64, spans []mvcc.Span) error {
	if len(list) > 1 {
		err := e.checkSize(ctx, list)
		if errors.Is(err, errTooLargeToShare) {
			half := len(list) / 2
			return errors.Join(e.LeaseExpire(ctx, list[:half], term, spans), e.LeaseExpire(ctx, list[half:], term, spans))
		}
		if err != nil {
			return err
		}
	}
	return e.Router.LeaseExpire(ctx, list, term, spans)
}

// checkSize takes no locks, so it delays no writer. It reads little more than sharedRevisionBytes.
func (e Expirer) checkSize(ctx context.Context, list []regionpb.LeaseLeft) error {
	ids := make([]int64, len(list))
	for i, l := range list {
		ids[i] = l.ID
	}
	slices.Sort(ids)
	rctx, cancel := e.deadline(ctx)
	defer cancel()
	tooLarge := false
	err := e.at(rctx, false, nil, func(ctx context.Context, p point) error {
		size := expirySize{r: e.Router, p: p}
		err := size.measure(ctx, ids)
		tooLarge = errors.Is(err, errTooLargeToShare)
		if tooLarge {
			return nil
		}
		return err
	})
	if err == nil && tooLarge {
		return errTooLargeToShare
	}
	return settle(ctx, err)
}

// expirySize adds up the events that an expiry would cause at a read point.
type expirySize struct {
	r     *Router
	p     point
	bytes int
}

func (s *expirySize) add(bytes int) error {
	s.bytes += bytes
	if s.bytes >= sharedRevisionBytes {
		return errTooLargeToShare
	}
	return nil
}

func (s *expirySize) measure(ctx context.Context, ids []int64) error {
	spans, err := s.spans(ctx, ids)
	if err != nil {
		return err
	}
	var keys [][]byte
	for _, span := range spans {
		err := s.r.reader.attached(ctx, s.p, span, ids, func(_ int64, key []byte) error {
			keys = append(keys, key)
			return s.add(2*len(key) + deletionOverhead)
		})
		if err != nil {
			return err
		}
	}
	slices.SortFunc(keys, bytes.Compare)
	keys = slices.CompactFunc(keys, bytes.Equal) // a key may have moved between the leases
	for len(keys) > 0 && err == nil {
		keys, err = s.addValues(ctx, keys)
	}
	return err
}

// spans returns where any of the leases may have keys.
func (s *expirySize) spans(ctx context.Context, ids []int64) ([]mvcc.Span, error) {
	records, err := s.r.reader.records(ctx, s.p, ids)
	if err != nil {
		return nil, err
	}
	home, ok := s.r.LeaseHome(ids[0])
	if !ok {
		return nil, ErrNoRegion
	}
	var all regionpb.LeaseRecord
	for _, id := range ids {
		if rec := records[id]; rec != nil {
			all.Spans = append(all.Spans, rec.Spans...)
		}
	}
	return txn.LeaseSpans(home.Span, &all), nil
}

// addValues reads one page of sorted keys, and returns the others.
func (s *expirySize) addValues(ctx context.Context, keys [][]byte) (rest [][]byte, err error) {
	read := 0
	resp, err := s.r.reader.ask(ctx, keys[0], func(d *pdpb.Descriptor) *regionpb.ReadRequest {
		read = keysOf(d.Span, keys)
		return &regionpb.ReadRequest{
			Cut: s.p.cut, Rev: s.p.rev, Keys: keys[:read], MaxBytes: sharedRevisionBytes,
			Span: mvcc.Span{Start: keys[0], End: mvcc.Key(keys[read-1]).End},
		}
	})
	if err != nil {
		return nil, err
	}
	if resp.More {
		read, _ = slices.BinarySearchFunc(keys[:read], resp.Resume, bytes.Compare)
	}
	if read == 0 {
		return nil, fmt.Errorf("%w: a read does not advance from %q", errInvalid, keys[0])
	}
	values := 0
	for _, kv := range resp.KVs {
		values += len(kv.Value)
	}
	return keys[read:], s.add(values)
}
