package mvccmem

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"math"
	"slices"

	"braid/mvcc"
)

// SpanState is the content of a span at one moment, as a Go value: what a region snapshot is to the
// simulator. It is immutable.
type SpanState struct {
	Span     mvcc.Span
	versions []*mvcc.Version
	records  []record
	bare     bool // without index records
}

// WithoutIndex is the same state as rule R2 forbids it to travel: its revisions have no index
// records. For tests that show that this is noticed.
func (m *SpanState) WithoutIndex() *SpanState {
	return &SpanState{Span: m.Span, versions: m.versions, records: m.records, bare: true}
}

// All yields the versions by key, newest first. They must not be changed.
func (m *SpanState) All() iter.Seq[*mvcc.Version] { return slices.Values(m.versions) }

// Len is the number of versions.
func (m *SpanState) Len() int { return len(m.versions) }

// ExportSpan pins every version of span together with the visible position of a group.
func (s *Store) ExportSpan(group uint64, span mvcc.Span) (data *SpanState, position []byte) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	data = &SpanState{Span: span, versions: s.live.spanVersions(span)}
	for _, kind := range mvcc.RecordKinds {
		data.records = append(data.records, s.live.spanRecords(kind, span)...)
	}
	return data, s.live.positions[group]
}

// ImportKind says how an import behaves towards a crash. Pebble has both behaviours without its
// log, and which one strikes depends on whether the import overlaps a memtable (A7); rule D3 is
// safe under either.
type ImportKind int

const (
	// ImportVolatile leaves the import in memory: a crash before the next Flush loses it.
	ImportVolatile ImportKind = iota
	// ImportAhead makes the import durable at once, ahead of earlier batches that are not.
	ImportAhead
)

// ImportSpan replaces a span and a group's position in one step. Only Flush, ImportSpan, Flush is
// the order that rule D3 allows; InstallSpan does that.
func (s *Store) ImportSpan(group uint64, data *SpanState, position []byte, kind ImportKind) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.live.replace(group, data, position); err != nil {
		return err
	}
	if kind == ImportAhead {
		return s.disk.replace(group, data, position)
	}
	return nil
}

// InstallSpan replaces a span and a group's position durably, as rule D3 demands: what was
// applied before is flushed first, and the import is durable when InstallSpan returns.
func (s *Store) InstallSpan(group uint64, data *SpanState, position []byte) error {
	s.Flush()
	if err := s.ImportSpan(group, data, position, ImportVolatile); err != nil {
		return err
	}
	s.Flush()
	return nil
}

// Drop durably removes a span and the positions of some groups. If there is nothing to remove it flushes nothing
// and returns false. It never fails.
func (s *Store) Drop(span mvcc.Span, groups ...uint64) (dropped bool, err error) {
	s.mu.Lock()
	dropped = s.live.clearSpan(span)
	for _, g := range groups {
		if _, ok := s.live.positions[g]; ok {
			delete(s.live.positions, g)
			dropped = true
		}
	}
	s.mu.Unlock()
	if dropped {
		s.Flush()
	}
	return dropped, nil
}

// clearSpan removes the versions and records of a span, and reports whether there were any.
func (s *state) clearSpan(span mvcc.Span) (found bool) {
	s.keys -= s.count(span, mvcc.Latest)
	for _, v := range s.spanVersions(span) {
		s.remove(v)
		found = true
	}
	for _, kind := range mvcc.RecordKinds {
		for _, r := range s.spanRecords(kind, span) {
			s.records.Delete(r)
			found = true
		}
	}
	return found
}

func (s *state) replace(group uint64, data *SpanState, position []byte) error {
	s.clearSpan(data.Span)
	for _, v := range data.versions {
		if err := s.put(v); err != nil {
			return err
		}
		if data.bare {
			s.events.Delete(v)
		}
	}
	s.keys += s.count(data.Span, mvcc.Latest)
	for _, r := range data.records {
		s.setRecord(r)
	}
	s.positions[group] = append([]byte{}, position...)
	return nil
}

// GC removes the versions of span that a compaction at `to` makes unreachable. It keeps, for each
// key, the newest version <= to, unless that is a tombstone below `to`; a tombstone exactly at
// `to` stays. `from` is where the last complete collection ended: nothing below it is superseded
// but by a record in [from, to].
func (s *Store) GC(span mvcc.Span, from, to mvcc.Revision) mvcc.GCStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := mvcc.GCStats{Complete: true}
	var dead []*mvcc.Version
	s.live.events.AscendGreaterOrEqual(&mvcc.Version{Mod: from}, func(e *mvcc.Version) bool {
		if e.Mod > to {
			return false
		}
		if !span.Contains(e.Key) {
			return true
		}
		st.Visited++
		first := true
		s.live.versions.AscendGreaterOrEqual(&mvcc.Version{Key: e.Key, Mod: to}, func(v *mvcc.Version) bool {
			if !bytes.Equal(v.Key, e.Key) || (first && v.Mod != e.Mod) {
				return false // the walk meets the key again at its newest version <= to
			}
			if !first || (v.Tombstone() && v.Mod < to) {
				dead = append(dead, v)
			}
			first = false
			return true
		})
		return true
	})
	for _, v := range dead {
		st.Removed++
		st.Bytes += v.LogicalSize()
		s.live.remove(v)
	}
	return st
}

// GCRanges is GC for several ranges. It calls pace first.
func (s *Store) GCRanges(_ context.Context, ranges []mvcc.GCRange, pace func() error) (total mvcc.GCStats, err error) {
	if err := pace(); err != nil {
		return total, err
	}
	for _, r := range ranges {
		if !r.Abandoned {
			st := s.GC(r.Span, r.From, r.To)
			total.Visited += st.Visited
			total.Removed += st.Removed
			total.Bytes += st.Bytes
		}
	}
	total.Complete = true
	return total, nil
}

// Events implements mvcc.Reader.
func (s *Store) Events(ctx context.Context, from, to mvcc.Revision, span mvcc.Span, fn func(v *mvcc.Version) error) error {
	end := mvcc.EventID{Rev: min(to, mvcc.Latest-1) + 1} // no version has the revision Latest
	_, err := s.EventsBetween(ctx, mvcc.EventID{Rev: from}, end, span, nil, math.MaxInt, fn)
	return err
}

// EventsBetween is Events for the positions in [from, to). It stops early after recordsMax index records, which
// include those of other spans, and returns where it ended. selected, if not nil, narrows the span.
func (s *Store) EventsBetween(_ context.Context, from, to mvcc.EventID, span mvcc.Span, selected func(key []byte) bool, recordsMax int, fn func(*mvcc.Version) error) (mvcc.EventID, error) {
	if span.Empty() {
		return to, nil
	}
	var found []*mvcc.Version
	records := 0
	s.mu.RLock()
	s.live.events.AscendRange(&mvcc.Version{Mod: from.Rev, Sub: from.Sub}, &mvcc.Version{Mod: to.Rev, Sub: to.Sub}, func(e *mvcc.Version) bool {
		if records >= recordsMax {
			to = e.ID()
			return false
		}
		records++
		if span.Contains(e.Key) && (selected == nil || selected(e.Key)) {
			found = append(found, e)
		}
		return true
	})
	s.mu.RUnlock()
	for _, v := range found {
		if err := fn(v); err != nil {
			return to, err
		}
	}
	return to, nil
}

// CheckIndex verifies that the revision index and the versions hold the same events (R3), in the
// visible and in the durable state.
func (s *Store) CheckIndex() error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, st := range []*state{&s.live, &s.disk} {
		if n, m := st.versions.Len(), st.events.Len(); n != m {
			return fmt.Errorf("mvccmem: %d versions, %d index records", n, m)
		}
		var err error
		st.versions.Ascend(func(v *mvcc.Version) bool {
			if e, ok := st.events.Get(v); !ok || e != v {
				err = fmt.Errorf("mvccmem: %v has no index record", v)
			}
			return err == nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Within returns the part of m that lies in span.
func (m *SpanState) Within(span mvcc.Span) *SpanState {
	return &SpanState{
		Span: m.Span.Intersect(span), bare: m.bare,
		versions: slices.DeleteFunc(slices.Clone(m.versions), func(v *mvcc.Version) bool { return !span.Contains(v.Key) }),
		records:  slices.DeleteFunc(slices.Clone(m.records), func(r record) bool { return !span.Contains(r.key.At) }),
	}
}
