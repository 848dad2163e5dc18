package region

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
)

// sweep writes the bulk effects that an item commits, in bounded batches, before the item itself is applied (T9).
//
// Nothing else in the item precedes them on their keys, which were locked before its entries were evaluated. Nobody
// reads the new versions yet, because the replica is not resolved through their revision.
type sweep struct {
	effects []bulkEffect
	cursor  regionpb.SweepCursor
	ended   []LeaseChange // the leases that the commits revoke
	told    uint64        // the term in which the lease timers heard of that
}

// bulkEffect is a committed bulk effect with the position of its first event.
type bulkEffect struct {
	regionpb.Effect
	rev mvcc.Revision
	sub int64
}

// running reports whether there is a sweep with work left.
func (s *sweep) running() bool { return s != nil && s.cursor.Effect < uint64(len(s.effects)) }

// keysLeft returns the number of keys after the cursor.
func (s *sweep) keysLeft() int64 {
	left := -s.cursor.Done
	for i := s.cursor.Effect; i < uint64(len(s.effects)); i++ {
		if f := &s.effects[i]; f.KeepValue {
			left++
		} else {
			left += f.Range.Count
		}
	}
	return left
}

// reportEmptied calls report, which may be nil, with the spans of the range deletions.
func (s *sweep) reportEmptied(report func(mvcc.Span)) {
	for _, f := range s.effects {
		if report != nil && f.Range != nil && f.Detach == 0 {
			report(mvcc.Span{Start: f.Key, End: f.Range.End})
		}
	}
}

// bulkCommits returns a sweep for the bulk effects that an item commits, and their decisions, or nil.
func (a *applier) bulkCommits(h raftstore.Handle, it *pdpb.Item, entries []entryInfo) (*sweep, []pdpb.Decision, error) {
	var s *sweep
	var commits []pdpb.Decision
	for _, d := range it.Decisions {
		if !d.Commit {
			continue
		}
		p, err := a.findBulk(h, d.Attempt, entries)
		if err != nil {
			return nil, nil, err
		}
		if p == nil || !p.Bulk() {
			continue
		}
		if commits = append(commits, d); s == nil {
			s = &sweep{}
		}
		for i, f := range p.Effects {
			if f.Bulk() {
				s.effects = append(s.effects, bulkEffect{f, d.Rev, p.Subs[i]})
			}
		}
		for _, x := range p.Records {
			if x.Key.Kind == mvcc.RecordLease && len(x.Value) == 0 {
				s.ended = append(s.ended, LeaseChange{ID: x.Key.ID})
			}
		}
	}
	return s, commits, nil
}

// findBulk looks for an attempt in the position, and in those of an item's entries that have bulk effects.
func (a *applier) findBulk(h raftstore.Handle, attempt pdpb.AttemptID, entries []entryInfo) (*regionpb.Prepared, error) {
	if i, ok := a.prepared(attempt); ok {
		return &a.pos.Prepared[i], nil
	}
	for i := range entries {
		info := &entries[i]
		if !info.bulk {
			continue
		}
		at := slices.IndexFunc(info.facts, func(f pdpb.Fact) bool { return f.Attempt == attempt })
		if at < 0 {
			continue
		}
		data, err := a.payload(h, info)
		if err != nil {
			return nil, err
		}
		var e regionpb.Entry
		if err := regionpb.DecodeEntry(data, &e); err != nil {
			return nil, fmt.Errorf("entry %d: %w", info.index, err)
		}
		return &e.Prepares[at], nil
	}
	return nil, nil
}

// beginSweep starts or resumes the sweep of the next item. All earlier items must be in the engine.
func (a *applier) beginSweep(s *sweep, it *pdpb.Item, commits []pdpb.Decision) {
	a.sweep = s
	if a.pos.Sweep != nil {
		s.cursor = *a.pos.Sweep
	}
	a.invalidateCounts(s)
	// Watchers advance to just before the item, so that a compaction at its revision does not cancel them.
	before := it.Base
	for _, d := range it.Decisions {
		if d.Commit {
			before = min(before, d.Rev-1)
		}
	}
	a.mark.Rev = max(a.mark.Rev, before)
	if f := a.cfg.Observer.Events; f != nil {
		f(nil, a.mark.Rev)
	}
	a.endSweptLeases()
	// The outcome is final, and the sweep may outlast the client's deadline.
	replyEarly(a.deciding, commits)
	a.listener.sweepBegins(commits)
}

func replyEarly(waiting []deciding, commits []pdpb.Decision) {
	for i, w := range waiting {
		if at := slices.IndexFunc(commits, func(d pdpb.Decision) bool { return d.Attempt == w.attempt }); at >= 0 {
			waiting[i].reply = func(mvcc.Revision, error) {}
			w.reply(commits[at].Rev, nil)
		}
	}
}

// endSweptLeases stops renewals of the revoked leases, whose records stay until the item is applied. A leader that is
// elected during the sweep loads those records, so this is repeated in each term.
func (a *applier) endSweptLeases() {
	if s, f := a.sweep, a.cfg.Observer.Leases; f != nil && len(s.ended) > 0 && s.told != a.listener.leaseTerm() {
		s.told = a.listener.leaseTerm()
		f(s.ended)
	}
}

// scheduleSweep detaches the next batch. While the engine is behind, that is one per tick, or the sweep would stall
// the writes of all other regions.
func (a *applier) scheduleSweep(ticks int) {
	if !a.sweep.running() || a.task != nil || ticks == 0 && a.stalled() {
		return
	}
	a.endSweptLeases()
	a.task = func() error {
		if err := a.sweepBatch(); err != nil {
			return fmt.Errorf("failed to write a large transaction: %w", err)
		}
		return nil
	}
}

// sweepRoom is what a batch may still write.
type sweepRoom struct {
	keys  int64
	bytes int
}

func (room sweepRoom) full() bool { return room.keys <= 0 || room.bytes <= 0 }

// sweepBatch writes as many effects as fit, or a part of one, together with the cursor. A batch for each would cost
// the square of their number, because the position lists them all.
func (a *applier) sweepBatch() (err error) {
	batch := a.cfg.Engine.NewBatch()
	defer func() { err = errors.Join(err, batch.Close()) }()
	s := a.sweep
	keysMax := int64(a.lim.BulkKeys * (1 + len(a.posBytes)/positionShare))
	room, next := sweepRoom{keysMax, a.lim.BulkBytes}, s.cursor
	for next.Effect < uint64(len(s.effects)) && !room.full() {
		if f := &s.effects[next.Effect]; f.KeepValue {
			err = a.sweepPut(batch, f, &room)
			next.Effect++
		} else {
			next, err = a.sweepDeletes(batch, f, next, &room)
		}
		if err != nil {
			return err
		}
	}
	s.cursor, a.pos.Sweep = next, &next
	if err := a.writePosition(batch); err != nil {
		return err
	}
	a.counters.swept += uint64(keysMax - room.keys)
	a.counters.sweepLeft = s.keysLeft()
	a.publishApplied()
	return nil
}

func (a *applier) sweepPut(batch mvcc.Batch, f *bulkEffect, room *sweepRoom) error {
	put, err := a.withValue(f.Effect, f.rev)
	if err == nil {
		err = a.putEffects(batch, []regionpb.Effect{put}, []int64{f.sub}, f.rev, false)
	}
	a.events = nil // watchers read them from history
	room.keys--
	room.bytes -= len(put.Key) + len(put.Value)
	return err
}

// withValue turns a put at rev that keeps its key's value into an ordinary one.
func (a *applier) withValue(f regionpb.Effect, rev mvcc.Revision) (regionpb.Effect, error) {
	old, _, err := a.cfg.Engine.Get(f.Key, rev-1)
	if err == nil && old.Version != f.Version-1 {
		a.miscounted(fmt.Errorf("version %d of key %q follows version %d", f.Version, f.Key, old.Version))
	}
	f.KeepValue, f.Value = false, old.Value
	return f, err
}

// positionShare is how many bytes of position are worth BulkKeys tombstones. Every batch rewrites the position, which
// includes the listed effects of what is prepared.
const positionShare = 64 << 10

// sweepDeletes writes an effect's tombstones from a cursor on, while there is room, and returns the next cursor.
func (a *applier) sweepDeletes(batch mvcc.Batch, f *bulkEffect, from regionpb.SweepCursor, room *sweepRoom) (_ regionpb.SweepCursor, err error) {
	span := mvcc.Span{Start: f.Key, End: f.Range.End}
	if from.Done > 0 {
		span.Start = from.Next
	}
	var failed error
	var resume []byte
	tombstone, done, excess := mvcc.Version{Mod: f.rev}, from.Done, false
	remove := func(lease int64, key []byte) bool {
		if excess = done == f.Range.Count; excess {
			return false // the next position belongs to another effect (R1)
		}
		if done > from.Done && room.full() {
			resume = bytes.Clone(key)
			return false
		}
		tombstone.Key, tombstone.Sub = key, f.sub+done
		if failed = batch.Put(&tombstone); failed == nil && lease != 0 {
			failed = batch.Detach(lease, key)
		}
		a.recent.forget(key)
		done++
		room.keys--
		room.bytes -= len(key)
		return failed == nil
	}
	if f.Detach != 0 {
		err = a.cfg.Engine.Attached([]int64{f.Detach}, span, remove)
	} else {
		err = a.cfg.Engine.Scan(span, f.rev-1, mvcc.ScanOptions{LeasesOnly: true}, func(v *mvcc.Version) bool {
			room.bytes -= len(v.Value) // reading it took time
			return remove(v.Lease, v.Key)
		})
	}
	switch err = errors.Join(err, failed); {
	case err != nil || resume != nil:
		return regionpb.SweepCursor{Effect: from.Effect, Done: done, Next: resume}, err
	case excess:
		a.miscounted(fmt.Errorf("revision %d deletes %d keys from %q, but there are more", f.rev, f.Range.Count, f.Key))
	case done < f.Range.Count:
		a.miscounted(fmt.Errorf("revision %d deletes %d keys from %q, but there are %d", f.rev, f.Range.Count, f.Key, done))
	}
	return regionpb.SweepCursor{Effect: from.Effect + 1}, nil
}

// miscounted reports that this replica differs from the one that the coordinator read. That may be the damaged one,
// so stopping here could stop every healthy replica, again at each restart.
func (a *applier) miscounted(err error) {
	if f := a.cfg.Observer.Mismatch; f != nil {
		f(err)
	}
}

// expanded returns a committed part with one effect for each key, for Observer.Decided.
func (a *applier) expanded(p *regionpb.Prepared, rev mvcc.Revision) (out regionpb.Prepared, err error) {
	out = regionpb.Prepared{Attempt: p.Attempt, Participants: p.Participants, Locks: p.Locks, Records: p.Records}
	for i := 0; i < len(p.Effects) && err == nil; i++ {
		f, sub := p.Effects[i], p.Subs[i]
		add := func(x regionpb.Effect) {
			out.Effects, out.Subs = append(out.Effects, x), append(out.Subs, sub)
			sub++
		}
		if f.KeepValue {
			f, err = a.withValue(f, rev)
		}
		if f.Range == nil {
			add(f)
			continue
		}
		err = a.cfg.Engine.Scan(mvcc.Span{Start: f.Key, End: f.Range.End}, rev-1, mvcc.ScanOptions{LeasesOnly: true}, func(v *mvcc.Version) bool {
			if f.Detach == 0 || v.Lease == f.Detach {
				add(regionpb.Effect{Key: bytes.Clone(v.Key), Delete: true, Detach: v.Lease})
			}
			return true
		})
	}
	return out, err
}
