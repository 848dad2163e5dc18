package keycount

import (
	"bytes"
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

// Count returns the number of keys of span at rev. All writes through rev must be visible in state. floor returns the
// GC threshold; like any read, the result is valid only if that is not above rev afterwards (C1).
func (x *Index) Count(state mvcc.Reader, floor func() mvcc.Revision, span mvcc.Span, rev mvcc.Revision) (int64, error) {
	if _, single := span.Single(); single || x == nil || span.Empty() {
		return state.Count(span, rev)
	}
	var total int64
	for {
		n, end, s := x.sum(span, rev)
		if s != nil {
			size := x.cache.chunkKeys.Load()
			if err := s.run(Scanner{Index: x, State: state, Resolved: rev, Floor: floor}, size); err != nil {
				return 0, err
			}
			n, end = n+s.keys, s.span.End
			switch {
			case s.chunk == nil || floor() > rev:
			case len(s.pieces) > 1 && s.keys >= max(2*size, min(x.cache.opts.DivideKeys, scanChunksMax*size)):
				x.divide(s)
			default:
				x.record(s)
			}
		}
		total += n
		if span.Start = end; end == nil || span.Empty() {
			return total, nil
		}
	}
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
	current := piece{start: s.bounds.Start}
	var prev []byte
	err := state.Scan(s.span, s.rev, mvcc.ScanOptions{NoMetadata: true}, func(v *mvcc.Version) bool {
		prefix := v.Key[:min(len(v.Key), startBytesMax)]
		if current.keys >= size && !bytes.Equal(prefix, prev) {
			s.pieces, current = append(s.pieces, current), piece{start: bytes.Clone(prefix)}
			if len(s.pieces) == scanChunksMax {
				s.span.End = current.start
				return false
			}
		}
		s.keys++
		if current.keys++; current.keys == size {
			prev = append(prev[:0], prefix...)
		}
		return true
	})
	s.pieces = append(s.pieces, current)
	return err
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
