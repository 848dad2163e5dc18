package mvccmem

import (
	"bytes"

	"braid/mvcc"
)

// record is a record of the system space; a nil value in a batch removes it. Values are
// immutable and shared between states.
type record struct {
	key   mvcc.RecordKey
	value []byte
}

func (r record) less(o record) bool { return r.key.Compare(o.key) < 0 }

func (s *state) setRecord(r record) {
	if r.value == nil {
		s.records.Delete(r)
	} else {
		s.records.ReplaceOrInsert(r)
	}
}

// spanRecords returns the records of a kind that lie in span.
func (s *state) spanRecords(kind mvcc.RecordKind, span mvcc.Span) []record {
	var all []record
	s.records.AscendGreaterOrEqual(record{key: mvcc.RecordKey{Kind: kind, At: span.Start}}, func(r record) bool {
		if r.key.Kind != kind || (span.End != nil && bytes.Compare(r.key.At, span.End) >= 0) {
			return false
		}
		all = append(all, r)
		return true
	})
	return all
}

// Attached implements mvcc.Reader, by looking at every key: the model of what the engine keeps an index
// for.
func (s *Store) Attached(leases []int64, span mvcc.Span, fn func(lease int64, key []byte) bool) error {
	found := make(map[int64][][]byte, len(leases))
	for _, lease := range leases {
		found[lease] = nil
	}
	s.mu.RLock()
	s.live.visit(span, mvcc.Latest, func(v *mvcc.Version) bool {
		if keys, ok := found[v.Lease]; ok && !v.Tombstone() {
			found[v.Lease] = append(keys, v.Key)
		}
		return true
	})
	s.mu.RUnlock()
	for _, lease := range leases {
		for _, key := range found[lease] {
			if !fn(lease, key) {
				return nil
			}
		}
	}
	return nil
}

// Attaching implements mvcc.Reader.
func (s *Store) Attaching(leases []int64, span mvcc.Span, fn func(lease int64)) error {
	last := int64(0) // of none
	return s.Attached(leases, span, func(lease int64, _ []byte) bool {
		if lease != last {
			last = lease
			fn(lease)
		}
		return true
	})
}

// Record implements mvcc.Reader.
func (s *Store) Record(k mvcc.RecordKey) ([]byte, bool, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, ok := s.live.records.Get(record{key: k})
	return bytes.Clone(r.value), ok, nil
}

// Lookup implements mvcc.Reader. fn runs without the store's lock and may use the store.
func (s *Store) Lookup(keys []mvcc.RecordKey, fn func(i int, value []byte)) error {
	for i, k := range keys {
		if value, ok, _ := s.Record(k); ok {
			fn(i, value)
		}
	}
	return nil
}

// Records implements mvcc.Reader. fn runs without the store's lock and may use the store.
func (s *Store) Records(kind mvcc.RecordKind, span mvcc.Span, fn func(k mvcc.RecordKey, value []byte) bool) error {
	s.mu.RLock()
	all := s.live.spanRecords(kind, span)
	s.mu.RUnlock()
	for _, r := range all {
		if !fn(r.key, r.value) {
			break
		}
	}
	return nil
}

// Detach implements mvcc.Batch. What is attached follows from the versions here.
func (b *batch) Detach(int64, []byte) error {
	if b.done {
		return mvcc.ErrBatchDone
	}
	return nil
}

// SetRecord implements mvcc.Batch.
func (b *batch) SetRecord(k mvcc.RecordKey, value []byte) error {
	if b.done {
		return mvcc.ErrBatchDone
	}
	k.At = bytes.Clone(k.At)
	if value != nil {
		value = append([]byte{}, value...)
	}
	b.records = append(b.records, record{k, value})
	return nil
}
