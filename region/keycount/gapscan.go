package keycount

import (
	"bytes"

	"braid/mvcc"
)

// Scanner reads a replica's state, and seeks past long runs of deleted keys, such as a queue's finished jobs.
type Scanner struct {
	Index *Index // may be nil
	State mvcc.CountingReader
	// Resolved is a revision through which all writes are visible in State.
	Resolved mvcc.Revision
	// Floor returns the GC threshold. A scan at mvcc.Latest needs none.
	Floor func() mvcc.Revision
	// Done, if not nil, is closed when nobody waits for the result. A long scan then fails with ErrAbandoned.
	Done <-chan struct{}
}

// pollKeys is how many keys, live or deleted, a scan reads between two polls of Done: about a millisecond's worth.
const pollKeys = 1024

// Scan is State.Scan, except that it may leave out tombstones. It can use several iterators, so nothing at or below
// at may be written meanwhile.
func (s Scanner) Scan(span mvcc.Span, at mvcc.Revision, opts mvcc.ScanOptions, fn func(v *mvcc.Version) bool) error {
	if _, single := span.Single(); single || s.Index == nil {
		return s.State.Scan(span, at, opts, fn)
	}
	set := s.Index.gapsOf(span)
	if set == nil {
		return s.State.Scan(span, at, opts, fn)
	}
	if s.abandoned() {
		return ErrAbandoned
	}
	s.Resolved = min(s.Resolved, at)
	g := &gapScan{Scanner: s, set: set, at: at, tombstones: opts.Tombstones, backward: opts.Backward, fn: fn, limits: gapLimitsOf(s.Index.cache.opts)}
	opts.Tombstones = true
	for !span.Empty() {
		g.resume = nil
		if err := s.State.Scan(span, at, opts, g.visit); err != nil {
			return err
		}
		if g.resume == nil {
			break
		}
		if opts.Backward {
			span.End = g.resume
		} else {
			span.Start = g.resume
		}
	}
	g.endRun()
	return g.err
}

func (s Scanner) abandoned() bool {
	select {
	case <-s.Done:
		return true
	default:
		return false
	}
}

// gapsOf returns nil for a span whose changes are not all reported. Reset replaces the set, so that a scan of the
// earlier data cannot add to the new one.
func (x *Index) gapsOf(span mvcc.Span) *gapSet {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.span.Covers(span) {
		return nil
	}
	return x.gaps
}

// gapLimits follow the chunk size, which tests make tiny. The figures are for the default.
type gapLimits struct {
	// seekAfter is 16 deleted keys, which cost as much as a new iterator.
	seekAfter int64
	// keepAfter is 64 deleted keys, which cost a tenth of a small request.
	keepAfter int64
	// saveEvery is 1,024 deleted keys. A longer run is kept in parts, before later creations are forgotten.
	saveEvery int64
	// recent is 128 revisions. Their deletions join no older gap, which concurrent reads at older revisions could then
	// not use. They get gaps of their own only from saveEvery keys on.
	recent mvcc.Revision
}

func gapLimitsOf(o Options) gapLimits {
	return gapLimits{seekAfter: max(o.ChunkKeys/8, 1), keepAfter: max(o.ChunkKeys/2, 1), saveEvery: 8 * o.ChunkKeys, recent: mvcc.Revision(o.ChunkKeys)}
}

// gapScan is one call of Scanner.Scan.
type gapScan struct {
	Scanner
	set        *gapSet
	limits     gapLimits
	at         mvcc.Revision
	tombstones bool
	backward   bool
	fn         func(v *mvcc.Version) bool

	run     gap   // the current run of deleted keys, in buffers that are reused
	visited int64 // of its keys; the rest lay in known gaps
	resume  []byte

	seen int64 // keys, live or deleted
	err  error
}

func (g *gapScan) visit(v *mvcc.Version) bool {
	if g.seen++; g.seen%pollKeys == 0 && g.abandoned() {
		g.err = ErrAbandoned
		return false
	}
	if !v.Tombstone() {
		g.endRun()
		return g.fn(v)
	}
	if g.tombstones && !g.fn(v) {
		return false
	}
	if v.Mod > g.Resolved {
		g.endRun()
		return true
	}
	if recent := g.isRecent(v.Mod); recent != g.run.recent {
		g.endRun()
		g.run.recent = recent
	}
	if g.visited == 0 {
		g.run.since = 0
	}
	if g.visited == 0 || g.backward {
		g.run.Start = append(g.run.Start[:0], v.Key...)
	}
	if g.visited == 0 || !g.backward {
		g.run.End = append(append(g.run.End[:0], v.Key...), 0)
	}
	g.visited++
	g.run.since = max(g.run.since, v.Mod)
	if g.visited%g.limits.seekAfter == 0 {
		g.skipGapAt(v.Key)
	}
	if g.visited%g.limits.saveEvery == 0 {
		g.keepRun()
	}
	return g.resume == nil
}

func (g *gapScan) isRecent(rev mvcc.Revision) bool { return rev > g.Resolved-g.limits.recent }

func (g *gapScan) skipGapAt(key []byte) {
	g.Index.mu.Lock()
	defer g.Index.mu.Unlock()
	known, ok := g.set.containing(key)
	if !ok || known.since > g.at || g.set != g.Index.gaps {
		return
	}
	if known.recent && g.isRecent(known.since) && !g.run.recent {
		return // the run takes these keys over instead, and stays old
	}
	if g.backward {
		g.resume, g.run.Start = known.Start, append(g.run.Start[:0], known.Start...)
	} else {
		g.resume, g.run.End = known.End, append(g.run.End[:0], known.End...)
	}
	g.run.since = max(g.run.since, known.since)
}

func (g *gapScan) endRun() {
	least := g.limits.keepAfter
	if g.run.recent {
		least = g.limits.saveEvery
	}
	if g.visited >= least {
		g.keepRun()
	}
	g.visited = 0
}

func (g *gapScan) keepRun() {
	// Below the GC threshold, a live key can look absent (C1).
	if g.at != mvcc.Latest && g.Floor() > g.at {
		return
	}
	found := gap{mvcc.Span{Start: bytes.Clone(g.run.Start), End: bytes.Clone(g.run.End)}, g.run.since, g.run.recent}
	g.Index.mu.Lock()
	defer g.Index.mu.Unlock()
	g.set.add(found, g.Resolved)
}
