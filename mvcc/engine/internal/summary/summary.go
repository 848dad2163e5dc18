// Package summary caches which keys each block of the revision index names, so that reads of a span's history skip
// the revisions that did not change it (W8). One walk of a block then serves all readers, whatever their spans.
//
// A summary may name records that have been removed, but must lack none: whoever adds records calls Forget.
package summary

import (
	"errors"
	"math"
	"math/bits"
	"slices"
	"sort"
	"strings"

	"braid/mvcc"
)

const (
	// partRevisions take about as long to walk as to seek over.
	partRevisions = 16
	// BlockRevisions is the size of a block, which has one part for each bit of a mask.
	BlockRevisions = 64 * partRevisions

	// blockRecordsMax covers a block full of transactions of etcd's default limit. Larger deletions exceed it.
	blockRecordsMax = 128 * BlockRevisions
	// entryBytes and summaryBytes are the memory of an entry and of a cached summary, without keys.
	entryBytes, summaryBytes = 32, 96
)

// Walk calls fn with the index records of the revisions in [from, to), in order, and returns its error.
type Walk func(from, to mvcc.Revision, fn func(rev mvcc.Revision, key []byte) error) error

// summary describes one block. It is immutable.
type summary struct {
	start   mvcc.Revision
	entries []entry // by key
	unread  uint64  // the parts that may have any key
	records int
	bytes   int
}

type entry struct {
	key   string
	parts uint64
}

var errFull = errors.New("the summary is full")

func summarize(walk Walk, start mvcc.Revision, bytesMax int) (*summary, error) {
	s := &summary{start: start, bytes: summaryBytes}
	places := map[string]int{}
	err := walk(start, start+BlockRevisions, func(rev mvcc.Revision, key []byte) error {
		if s.records == blockRecordsMax || s.bytes+entryBytes+len(key) > bytesMax {
			s.unread = math.MaxUint64 << s.partOf(rev)
			return errFull
		}
		s.records++
		i, ok := places[string(key)]
		if !ok {
			i = len(s.entries)
			s.entries = append(s.entries, entry{key: string(key)})
			places[s.entries[i].key] = i
			s.bytes += entryBytes + len(key)
		}
		s.entries[i].parts |= 1 << s.partOf(rev)
		return nil
	})
	if err != nil && !errors.Is(err, errFull) {
		return nil, err
	}
	slices.SortFunc(s.entries, func(a, b entry) int { return strings.Compare(a.key, b.key) })
	return s, nil
}

func (s *summary) partOf(rev mvcc.Revision) int { return int((rev - s.start) / partRevisions) }

func (s *summary) startOf(part int) mvcc.Revision { return s.start + mvcc.Revision(part)*partRevisions }

func (s *summary) search(key []byte) int {
	return sort.Search(len(s.entries), func(i int) bool { return s.entries[i].key >= string(key) })
}

// next returns the first run at or after from that may have changed span, or an empty one at the block's end.
func (s *summary) next(span mvcc.Span, from mvcc.Revision) Run {
	parts := s.unread
	for _, e := range s.entries[s.search(span.Start):] {
		if parts == math.MaxUint64 || span.End != nil && e.key >= string(span.End) {
			break
		}
		parts |= e.parts
	}
	parts &= math.MaxUint64 << s.partOf(from)
	first := bits.TrailingZeros64(parts)
	length := bits.TrailingZeros64(^(parts >> first))
	return Run{From: max(from, s.startOf(first)), To: s.startOf(first + length)}
}
