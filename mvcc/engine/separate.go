package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// Pebble cannot ingest blob files, so the tables of a snapshot hold their values between the keys. A count, a usage scan
// or a range delete then reads every value. Ordinary LSM compactions do not cure that: they leave values where they are
// if any input refers to a blob file, and never visit a table that receives no writes.

const (
	// separateBytesMin is two blocks. A smaller table costs a read little, whatever it holds.
	separateBytesMin = 2 * blockBytes
	// recordOverheadMax covers what a block adds to a record: offsets, the sequence number and a blob handle.
	recordOverheadMax = 32
)

// separation tracks the tables whose values must still move to blob files. Pebble's events use it under Pebble's lock, so
// its methods must not call Pebble.
type separation struct {
	mu sync.Mutex
	// listed says that pending is complete: no table was ingested since it was made.
	listed  bool
	pending map[pebble.TableNum]pebble.TableInfo
	// done has the tables that were tried, and those that separating wrote. It rules out a loop, whatever they look like.
	done map[pebble.TableNum]bool
	// jobs are the running LSM compactions that separate.
	jobs map[int]bool
}

func newSeparation() *separation {
	return &separation{done: map[pebble.TableNum]bool{}, jobs: map[int]bool{}}
}

// looksIngested relies on an ingest giving all records of a table one sequence number. Those of a flush differ, and
// the last level resets them to zero.
func looksIngested(t pebble.TableInfo) bool {
	return t.Smallest.UserKey[0] == spaceUser && t.Size >= separateBytesMin &&
		t.SmallestSeqNum == t.LargestSeqNum && t.SmallestSeqNum != 0 && len(t.GetBlobReferenceFiles()) == 0
}

// holdsLargeValues reports whether a table's blocks hold more than its keys and small values can explain. It finds
// ingested tables that were since compacted without separating, by an earlier release or on a tight disk.
func holdsLargeValues(t pebble.SSTableInfo) bool {
	p := t.Properties
	if t.Largest.UserKey[0] < spaceUser || t.Size < separateBytesMin || p.NumDataBlocks == 0 {
		return false
	}
	explained := p.RawKeySize + recordOverheadMax*p.NumEntries + uint64(valuesApart.MinimumSize)*(p.NumEntries-p.NumValuesInBlobFiles)
	// The count of blocks sees through compression: all but the last are at least three quarters full.
	return max(p.DataSize, (p.NumDataBlocks-1)*blockBytes*3/4) > explained
}

// relist makes the next step list the tables again.
func (s *separation) relist() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listed = false
}

// beginListing reports whether a listing is due. Pending tables come first, so that a rebalance causes few listings.
func (s *separation) beginListing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listed || len(s.pending) > 0 {
		return false
	}
	s.listed = true
	return true
}

// endListing takes all tables, with their properties.
func (s *separation) endListing(tables []pebble.SSTableInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	done := map[pebble.TableNum]bool{}
	s.pending = map[pebble.TableNum]pebble.TableInfo{}
	for _, t := range tables {
		if s.done[t.FileNum] {
			done[t.FileNum] = true
		} else if looksIngested(t.TableInfo) || holdsLargeValues(t) {
			s.pending[t.FileNum] = t.TableInfo
		}
	}
	s.done = done
}

// next returns the oldest pending table.
func (s *separation) next() (oldest pebble.TableInfo, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.pending {
		if !ok || t.FileNum < oldest.FileNum {
			oldest, ok = t, true
		}
	}
	return oldest, ok
}

func (s *separation) finish(t pebble.TableNum) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.pending, t)
	s.done[t] = true
}

func (s *separation) pendingBytes() (n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.pending {
		n += int64(t.Size)
	}
	return n
}

// running reports whether an LSM compaction that begins now must write new blob files. Pebble does not say which one
// asks, but it runs a second one only while it is behind.
func (s *separation) running() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.jobs) > 0
}

// compactionBegan lets any LSM compaction separate that rewrites such a table anyway, unless space is short.
func (s *separation) compactionBegan(c pebble.CompactionInfo, short bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, level := range c.Input {
		for _, t := range level.Tables {
			if _, pending := s.pending[t.FileNum]; !pending && (s.done[t.FileNum] || !looksIngested(t)) {
				continue
			}
			if short {
				s.listed = false
			} else {
				s.jobs[c.JobID] = true
			}
		}
	}
}

func (s *separation) compactionEnded(c pebble.CompactionInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	separated := s.jobs[c.JobID]
	delete(s.jobs, c.JobID)
	moved := len(c.Output.Tables) == 1 && slices.ContainsFunc(c.Input[0].Tables, func(t pebble.TableInfo) bool {
		return t.FileNum == c.Output.Tables[0].FileNum
	})
	if c.Err != nil || moved {
		return
	}
	for _, level := range c.Input {
		for _, t := range level.Tables {
			delete(s.pending, t.FileNum)
		}
	}
	if separated {
		for _, t := range c.Output.Tables {
			s.done[t.FileNum] = true
		}
	}
}

// UnseparatedBytes is the size of the tables that Separate has found and not rewritten yet.
func (r *Reclaimer) UnseparatedBytes() int64 { return r.separation.pendingBytes() }

// Separate rewrites one table of a snapshot with its values in blob files, and reports whether there was one. Call it
// periodically, and again at once if there was. It waits while space is short, and for the migration, which rewrites
// the same values.
func (r *Reclaimer) Separate(ctx context.Context) (found bool, err error) {
	if r.engine.o.TolerateCorruption || r.engine.Migrated() < 1 {
		return false, nil
	}
	r.running.Lock()
	defer r.running.Unlock()
	s := r.separation
	if s.beginListing() {
		levels, err := r.db.SSTables(pebble.WithProperties())
		if err != nil {
			s.relist()
			return false, fmt.Errorf("engine: list tables: %w", err)
		}
		s.endListing(slices.Concat(levels...))
	}
	t, found := s.next()
	if !found || r.engine.spaceIsShort() {
		return false, nil
	}
	ctx, end := r.beginRewrites(ctx)
	defer end()
	if err := r.rewriteTable(ctx, t); err != nil {
		return false, fmt.Errorf("engine: separate values: %w", cmp.Or(context.Cause(ctx), err))
	}
	s.finish(t.FileNum)
	return true, nil
}

// rewriteTable compacts a table with the deletion of two unused keys around its last one. Unlike touch, it ingests them:
// a flush for each table would make level 0, and all that it overlaps, part of each rewrite.
func (r *Reclaimer) rewriteTable(ctx context.Context, t pebble.TableInfo) (err error) {
	dir, err := r.engine.newStagingDir(0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.engine.o.FS.RemoveAll(dir)) }()
	before, after := unusedKeysAround(t.Largest.UserKey)
	staged := r.engine.newTables(dir, "touch")
	if err := errors.Join(staged.delete(before), staged.delete(after), staged.closeTable()); err != nil {
		return err
	}
	if err := r.engine.avoidStall(); err != nil {
		return err
	}
	if err := r.db.Ingest(ctx, staged.paths); err != nil {
		return err
	}
	return r.db.Compact(ctx, before, after, false)
}
