package keycount

import (
	"bytes"
	"errors"
	"slices"

	"braid/mvcc"
)

const (
	// sumChunksMax bounds how long a count keeps the replica from applying.
	sumChunksMax = 1024
	// scanChunksMax bounds the memory of a scan, and lets concurrent counts use its results early.
	scanChunksMax = 128
	// startBytesMax bounds a chunk's start key. Keys that share a longer prefix stay in one chunk.
	startBytesMax = 1024
)

// ErrAbandoned ends a count that nobody waits for.
var ErrAbandoned = errors.New("keycount: the count was abandoned")

// Count returns the number of keys of span at rev. All writes through rev must be visible in state. floor returns the
// GC threshold; like any read, the result is valid only if that is not above rev afterwards (C1).
func (x *Index) Count(state mvcc.CountingReader, floor func() mvcc.Revision, span mvcc.Span, rev mvcc.Revision) (int64, error) {
	return Scanner{Index: x, State: state, Resolved: rev, Floor: floor}.Count(span)
}

// Count returns the number of keys of span at s.Resolved, under the conditions of Index.Count. It asks the chunks
// first, then the stored counts, and scans what neither knows. An abandoned count keeps what its finished scans found.
// Counts that have a Done share their long scans.
func (s Scanner) Count(span mvcc.Span) (int64, error) {
	x, rev := s.Index, s.Resolved
	if _, single := span.Single(); single || x == nil || span.Empty() {
		return s.State.Count(span, rev)
	}
	var total int64
	long, afterStored := false, false
	for {
		n, end, next := x.sum(span, rev)
		if next != nil {
			next.long, next.afterStored = long, afterStored
			more, reached, err := s.countUnknown(next, span.End)
			if err != nil {
				return 0, err
			}
			n, end = n+more, reached
			long, afterStored = next.long, next.stored
		}
		total += n
		if span.Start = end; end == nil || span.Empty() {
			return total, nil
		}
	}
}

// countUnknown counts from the start of a scan's span until end, which is at most limit. That is nothing if it has
// waited for another count instead.
func (s Scanner) countUnknown(sc *scan, limit []byte) (n int64, end []byte, err error) {
	start := append([]byte{}, sc.span.Start...) // not nil, which as an end means the end of the key space
	stored, end, known := s.State.StoredCount(mvcc.Span{Start: start, End: limit}, s.Resolved)
	sc.stored = known
	if known {
		return stored.Keys, end, nil
	}
	if bucket := (mvcc.Span{Start: start, End: end}); !bucket.Covers(sc.span) {
		sc.span.End, sc.beforeStored = end, true
	}
	x := s.Index
	defer x.release(sc)
	size := x.cache.chunkKeys.Load()
	if err := sc.run(s, size); err != nil {
		return 0, nil, err
	}
	if sc.other != nil {
		select {
		case <-sc.other:
			return 0, start, nil
		case <-s.Done:
			return 0, nil, ErrAbandoned
		}
	}
	switch {
	case sc.chunk == nil || s.Floor() > sc.rev:
	case len(sc.pieces) > 1 && (sc.afterStored || sc.beforeStored || sc.keys >= max(2*size, min(x.cache.opts.DivideKeys, scanChunksMax*size))):
		x.divide(sc)
	default:
		x.record(sc)
	}
	return sc.keys, sc.span.End, nil
}

// Measure is Count that also adds up the lengths of the keys. Chunks do not know those.
func (s Scanner) Measure(span mvcc.Span) (total mvcc.KeyCount, err error) {
	for !span.Empty() {
		n, end, known := s.State.StoredCount(span, s.Resolved)
		if !known {
			err = s.Scan(mvcc.Span{Start: span.Start, End: end}, s.Resolved, mvcc.ScanOptions{NoMetadata: true}, func(v *mvcc.Version) bool {
				n = n.Plus(mvcc.KeyCount{Keys: 1, KeyBytes: int64(len(v.Key))})
				return true
			})
		}
		total = total.Plus(n)
		if end == nil || err != nil {
			break
		}
		span.Start = end
	}
	return total, err
}

// sum adds up known chunks from the start of span. It returns where they end, or the scan that must follow them.
func (x *Index) sum(span mvcc.Span, rev mvcc.Revision) (n int64, end []byte, next *scan) {
	x.mu.Lock()
	defer x.mu.Unlock()
	first := x.findLocked(span.Start)
	if first < 0 {
		return 0, nil, &scan{span: span, rev: rev}
	}
	for i := first; i < min(len(x.chunks), first+sumChunksMax); i++ {
		c, bounds := x.chunks[i], x.spanLocked(i)
		if keys, known := c.count(rev); known && span.Covers(bounds) {
			n, end = n+keys, bounds.End
		} else if part := bounds.Intersect(span); part.Empty() {
			break
		} else {
			return n, nil, &scan{chunk: c, bounds: bounds, span: part, rev: rev}
		}
	}
	return n, end, nil
}

// scan reads all or a part of one chunk.
type scan struct {
	chunk  *chunk    // nil outside the index
	bounds mvcc.Span // of the chunk
	span   mvcc.Span // to read; run may shorten it
	rev    mvcc.Revision

	// span begins or ends at a boundary of the stored counts. That becomes one of chunks too, or each count would scan
	// the rest of a chunk there.
	afterStored, beforeStored bool
	stored                    bool // no scan was needed

	long    bool            // the count has scanned enough to divide a chunk
	claimed chan struct{}   // closed when the results are in the index
	other   <-chan struct{} // the claim of another scan, for which this one has stopped

	keys   int64
	pieces []piece // cover bounds
}

// piece is a possible new chunk, with the keys that a scan found in it.
type piece struct {
	start []byte
	keys  int64
}

// run counts the keys, and starts a new piece after every size of them.
func (s *scan) run(state Scanner, size int64) error {
	mayGoOn := func() bool { return state.Done == nil || state.Index.claim(s) } // only a wait that can be abandoned is safe
	if s.long && !mayGoOn() {
		return nil
	}
	current := piece{start: s.bounds.Start}
	startPiece := func(start []byte) {
		s.pieces, current = append(s.pieces, current), piece{start: bytes.Clone(start)}
	}
	if s.afterStored && !bytes.Equal(s.span.Start, s.bounds.Start) {
		startPiece(s.span.Start)
	}
	var prev []byte
	err := state.Scan(s.span, s.rev, mvcc.ScanOptions{NoMetadata: true}, func(v *mvcc.Version) bool {
		if !s.long && s.keys == 2*size {
			s.long = true
			if !mayGoOn() {
				return false
			}
		}
		prefix := v.Key[:min(len(v.Key), startBytesMax)]
		if current.keys >= size && !bytes.Equal(prefix, prev) {
			startPiece(prefix)
			if len(s.pieces) == scanChunksMax {
				s.span.End, s.beforeStored = current.start, false
				return false
			}
		}
		s.keys++
		if current.keys++; current.keys == size {
			prev = append(prev[:0], prefix...)
		}
		return true
	})
	if s.beforeStored {
		startPiece(s.span.End)
	}
	s.pieces = append(s.pieces, current)
	return err
}

// claim lets one long scan at a time read a chunk. Other counts wait for it, and then use the chunks that it has made.
// It returns false if s has to wait, or to start over because the chunk was divided meanwhile.
func (x *Index) claim(s *scan) bool {
	if s.chunk == nil {
		return true
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	s.other = s.chunk.claim
	if s.other != nil {
		return false
	}
	s.claimed = make(chan struct{})
	s.chunk.claim = s.claimed
	return true
}

// release ends a scan's claim, if it has one. A chunk that was replaced keeps the closed channel.
func (x *Index) release(s *scan) {
	if s.claimed == nil {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if at := x.findLocked(s.bounds.Start); at >= 0 && x.chunks[at] == s.chunk {
		s.chunk.claim = nil
	}
	close(s.claimed)
}

// record keeps the result of a scan of a whole chunk. It does no harm if the chunk has been replaced.
func (x *Index) record(s *scan) {
	if s.span.Covers(s.bounds) {
		x.mu.Lock()
		defer x.mu.Unlock()
		s.chunk.record(s.rev, s.keys)
	}
}

// divide replaces a chunk by the pieces of its scan. Changes have no keys and cannot be assigned to pieces, so if
// there are any above the scan's revision, the pieces become exact only with their next scan.
func (x *Index) divide(s *scan) {
	x.cache.mu.Lock()
	defer x.cache.mu.Unlock()
	defer x.cache.fitLocked()
	x.mu.Lock()
	defer x.mu.Unlock()
	at := x.findLocked(s.bounds.Start)
	if at < 0 || x.chunks[at] != s.chunk {
		return
	}
	chunks, added := make([]*chunk, len(s.pieces)), -s.chunk.bytes()
	for i, p := range s.pieces {
		chunks[i] = newChunk(p.start, s.chunk.last)
		added += chunks[i].bytes()
	}
	x.chunks = slices.Replace(x.chunks, at, at+1, chunks...)
	for i, c := range chunks {
		if c.keys = s.pieces[i].keys; s.span.Covers(x.spanLocked(at + i)) {
			c.record(s.rev, c.keys)
		}
	}
	x.cache.chargeLocked(x, added)
	if len(x.chunks) > 2*x.joined { // a queue leaves empty chunks behind
		x.joinLocked(x.cache.chunkKeys.Load() / 2)
	}
}
