// Package summary caches which keys the records of the revision index name, so that reads of a span's history skip
// the records of other spans (W8). One walk of the index then serves all readers, whatever their spans.
//
// A summary may name records that have been removed, but must lack none: whoever adds records calls Forget.
package summary

import (
	"errors"
	"maps"
	"math"
	"slices"
	"sort"

	"braid/mvcc"
)

const (
	// partRecords take about as long to walk as to seek over.
	partRecords = 16
	// RecordsMin take about as long to walk as it takes to start a walk. Fewer are not worth a summary.
	RecordsMin = 128
	// recordsMax lets a key's rank fit in 16 bits.
	recordsMax = math.MaxUint16

	// The memory of a summary, and of each record and distinct key in it, without the key's bytes.
	summaryBytes, recordBytes, keyBytes = 160, 3, 24
)

// Run is the positions in [From, To).
type Run struct{ From, To mvcc.EventID }

func (r Run) empty() bool { return !r.From.Before(r.To) }

// Walk calls fn with the index records of a run, in order, and returns its error.
type Walk func(run Run, fn func(at mvcc.EventID, key []byte) error) error

// summary describes the records of a run. Its slices are immutable, and may also describe records around the run.
type summary struct {
	Run
	keys  []string       // distinct, in order
	ranks []uint16       // for each record, the place of its key in keys
	parts []mvcc.EventID // the position of every partRecords-th record
	bytes int
	// cached counts the summaries in the cache that share these slices. Guarded by Cache.mu.
	cached *int
}

var errFull = errors.New("the summary is full")

// summarize describes as much from the start of a run as fits in one summary, and at least one record.
func summarize(walk Walk, run Run, bytesMax int) (summary, error) {
	s := summary{Run: run, bytes: summaryBytes, cached: new(int)}
	arrivals := map[string]uint16{} // the keys, numbered as they first appear
	err := walk(run, func(at mvcc.EventID, key []byte) error {
		if n := len(s.ranks); n == recordsMax || n > 0 && s.bytes+recordBytes+keyBytes+len(key) > bytesMax {
			s.To = at
			return errFull
		}
		arrival, ok := arrivals[string(key)]
		if !ok {
			arrival = uint16(len(arrivals))
			arrivals[string(key)] = arrival
			s.bytes += keyBytes + len(key)
		}
		if len(s.ranks)%partRecords == 0 {
			s.parts = append(s.parts, at)
		}
		s.ranks = append(s.ranks, arrival)
		s.bytes += recordBytes
		return nil
	})
	if err != nil && !errors.Is(err, errFull) {
		return summary{}, err
	}
	s.keys = slices.AppendSeq(make([]string, 0, len(arrivals)), maps.Keys(arrivals))
	slices.Sort(s.keys)
	rankOf := make([]uint16, len(s.keys))
	for rank, key := range s.keys {
		rankOf[arrivals[key]] = uint16(rank)
	}
	for i, arrival := range s.ranks {
		s.ranks[i] = rankOf[arrival]
	}
	return s, nil
}

// search returns the number of keys below key.
func (s *summary) search(key []byte) uint16 {
	return uint16(sort.Search(len(s.keys), func(i int) bool { return s.keys[i] >= string(key) }))
}

// next returns the first run at or after from that may have records of span, or an empty one at the summary's end.
func (s *summary) next(span mvcc.Span, from mvcc.EventID) Run {
	low, high := s.search(span.Start), uint16(len(s.keys))
	if span.End != nil {
		high = s.search(span.End)
	}
	if low >= high {
		return Run{s.To, s.To}
	}
	changed := func(part int) bool {
		ranks := s.ranks[part*partRecords : min((part+1)*partRecords, len(s.ranks))]
		return slices.ContainsFunc(ranks, func(rank uint16) bool { return low <= rank && rank < high })
	}
	first := max(sort.Search(len(s.parts), func(i int) bool { return from.Before(s.parts[i]) })-1, 0)
	for first < len(s.parts) && !changed(first) {
		first++
	}
	end := first
	for end < len(s.parts) && changed(end) {
		end++
	}
	return Run{later(from, s.startOf(first)), s.startOf(end)}
}

// startOf returns where a part begins, but no position beyond the summary's end.
func (s *summary) startOf(part int) mvcc.EventID {
	if part == len(s.parts) {
		return s.To
	}
	return earlier(s.parts[part], s.To)
}

// without returns what is left of the summary before and after a run.
func (s summary) without(run Run) []summary {
	if run.empty() {
		return []summary{s}
	}
	before, after := s, s
	before.To = earlier(s.To, run.From)
	after.From = later(s.From, run.To)
	return slices.DeleteFunc([]summary{before, after}, summary.empty)
}

func earlier(a, b mvcc.EventID) mvcc.EventID {
	if a.Before(b) {
		return a
	}
	return b
}

func later(a, b mvcc.EventID) mvcc.EventID {
	if a.Before(b) {
		return b
	}
	return a
}
