package host

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"braid/mvcc"
	"braid/region"
	"braid/region/regionpb"
)

// progressBit marks the position records that hold a region's GC progress. They are stored with the positions
// because both must become durable in the same order.
const progressBit = uint64(1) << 63

// IsReplicaPosition reports whether an engine position belongs to a replica. The others are the host's own records.
func IsReplicaPosition(group uint64) bool { return group&progressBit == 0 }

var errNotOwned = errors.New("host: the replica no longer owns the span")

// collector schedules MVCC garbage collection. Its mutex also guards each replica's gcProgress.
type collector struct {
	sync.Mutex
	floor     mvcc.Revision // newest compaction revision
	next      mvcc.Revision // the one whose grace period is running
	since     time.Duration // start of that period
	threshold mvcc.Revision // what may be collected
	urgent    mvcc.Revision // a caller is waiting for this one
	changed   chan struct{} // closed when a replica's progress changes; nil without waiters

	rescan atomic.Bool // a replica was added, or its progress was reset
	// Owned by Collect: the replicas that are not collected through scanned, in key order.
	pending []*Replica
	scanned mvcc.Revision
}

// gcProgress is how far one replica has been collected.
type gcProgress struct {
	loaded     bool
	through    mvcc.Revision
	generation int  // counts snapshot installations
	suspended  bool // one is running
}

// due returns the GC threshold: a compaction revision that is older than the grace period (C2), or that a caller
// waits for. Compactions during one grace period share the next, so frequent ones cannot postpone GC for ever.
func (c *collector) due(floor mvcc.Revision, now, grace time.Duration) mvcc.Revision {
	c.Lock()
	defer c.Unlock()
	c.floor = max(c.floor, floor)
	if c.next > c.threshold && now-c.since >= grace {
		c.threshold = c.next
	}
	if c.next <= c.threshold && c.floor > c.threshold {
		c.next, c.since = c.floor, now
	}
	c.threshold = max(c.threshold, min(c.urgent, c.floor))
	return c.threshold
}

// unpinned limits a compaction revision to what no export still reads (C4).
func (h *Host) unpinned(floor mvcc.Revision) mvcc.Revision {
	if h.cfg.GC.Pins == nil {
		return floor
	}
	return min(floor, h.cfg.GC.Pins.Allowed())
}

// Collect removes the versions that compactions have superseded, as far as pins allow. floor is the cluster's
// compaction revision, and now is monotonic from any origin. It returns the threshold it used. The next call repeats
// whatever failed.
func (h *Host) Collect(ctx context.Context, floor mvcc.Revision, now time.Duration) (threshold mvcc.Revision, total mvcc.GCStats, err error) {
	if threshold = h.gc.due(h.unpinned(floor), now, h.cfg.GC.Grace); threshold <= 0 {
		return 0, total, nil
	}
	c := &h.gc
	if c.rescan.Swap(false) || threshold > c.scanned {
		c.pending, c.scanned = h.All(), threshold
	}
	if len(c.pending) == 0 {
		return threshold, total, nil
	}
	run := collection{host: h}
	err = run.prepare(ctx, c.pending, threshold)
	total, walkErr := run.walk(ctx)
	c.Lock()
	defer c.Unlock()
	c.pending = slices.DeleteFunc(c.pending, func(r *Replica) bool { return r.gc.through >= threshold || h.Get(r.id) != r })
	return threshold, total, errors.Join(err, walkErr)
}

// collection is one walk of the engine for many replicas. jobs[i] belongs to ranges[i].
type collection struct {
	host   *Host
	ranges []mvcc.GCRange
	jobs   []gcJob
}

type gcJob struct {
	replica    *Replica
	generation int
	release    func() // of its hold
}

// prepare adds the replicas, which are in key order, that have something to collect.
func (c *collection) prepare(ctx context.Context, replicas []*Replica, threshold mvcc.Revision) error {
	ctx, cancel := context.WithTimeout(ctx, c.host.cfg.GC.FloorWait)
	defer cancel()
	var errs []error
	for _, r := range replicas {
		err := c.add(ctx, r, threshold)
		if err != nil && !errors.Is(err, errNotOwned) && !errors.Is(err, region.ErrStopped) {
			errs = append(errs, fmt.Errorf("region %d: %w", r.id, err))
		}
	}
	return errors.Join(errs...)
}

func (c *collection) add(ctx context.Context, r *Replica, threshold mvcc.Revision) error {
	if !r.Initialized() {
		return nil
	}
	p, err := r.gcProgress()
	if err != nil || p.through >= threshold || p.suspended {
		return err
	}
	to, err := r.recordFloor(ctx, threshold)
	if err != nil || to <= p.through {
		return err
	}
	span, release, err := r.hold()
	if err != nil {
		return err
	}
	c.ranges = append(c.ranges, mvcc.GCRange{Span: span, From: p.through, To: to})
	c.jobs = append(c.jobs, gcJob{r, p.generation, release})
	return nil
}

// walk collects the ranges, records the progress and releases the holds.
func (c *collection) walk(ctx context.Context) (mvcc.GCStats, error) {
	if len(c.jobs) == 0 {
		return mvcc.GCStats{}, nil
	}
	cfg := &c.host.cfg
	pause := func() error { return nil }
	if cfg.GC.Pacer != nil {
		pause = cfg.GC.Pacer(ctx)
	}
	st, err := cfg.Engine.GCRanges(ctx, c.ranges, func() error {
		c.abandonChanged()
		return pause()
	})
	for i, j := range c.jobs {
		if err == nil && !c.ranges[i].Abandoned {
			err = j.replica.recordGC(j.generation, c.ranges[i].To)
		}
		j.release()
	}
	return st, err
}

// abandonChanged gives up the replicas that lost keys, so that discards need not wait for the walk, and those that
// installed a snapshot, which may have a lower floor (C1).
func (c *collection) abandonChanged() {
	for i, j := range c.jobs {
		if x := &c.ranges[i]; !x.Abandoned {
			p, err := j.replica.gcProgress()
			if x.Abandoned = err != nil || p.generation != j.generation || !j.replica.Owns(x.Span); x.Abandoned {
				j.release()
			}
		}
	}
}

// recordFloor asks the replica to record a compaction revision, and returns how far it may be collected (C1).
func (r *Replica) recordFloor(ctx context.Context, floor mvcc.Revision) (mvcc.Revision, error) {
	to, err := r.RaiseFloor(ctx, floor)
	if !errors.Is(err, context.DeadlineExceeded) {
		return to, err
	}
	// The request stays queued. Use what earlier ones have stored.
	data, ok, err := r.host.cfg.Engine.Position(uint64(r.id))
	if err != nil || !ok {
		return 0, err
	}
	pos, err := regionpb.DecodePosition(data)
	return min(floor, pos.Floor), err
}

// Expedite waives the grace period through rev, for a physical compaction. It reports whether every replica is
// collected through rev; if not, changed is closed at the next progress.
func (h *Host) Expedite(rev mvcc.Revision) (done bool, changed <-chan struct{}) {
	c := &h.gc
	c.Lock()
	defer c.Unlock()
	c.urgent = max(c.urgent, rev)
	for _, r := range h.All() {
		if r.Initialized() && r.gc.through < rev {
			if c.changed == nil {
				c.changed = make(chan struct{})
			}
			h.cfg.Wake(TaskCollect)
			return false, c.changed
		}
	}
	return true, nil
}

// Collected returns the revision through which the replica has been collected.
func (r *Replica) Collected() (mvcc.Revision, error) {
	p, err := r.gcProgress()
	return p.through, err
}

func (r *Replica) gcProgress() (gcProgress, error) {
	r.host.gc.Lock()
	defer r.host.gc.Unlock()
	if !r.gc.loaded {
		b, _, err := r.host.cfg.Engine.Position(uint64(r.id) | progressBit)
		if err != nil {
			return gcProgress{}, err
		}
		if len(b) == 8 {
			r.gc.through = mvcc.Revision(binary.BigEndian.Uint64(b))
		}
		r.gc.loaded = true
	}
	return r.gc, nil
}

// inheritGC gives a new child the progress of its parent.
func (r *Replica) inheritGC(parent *Replica) error {
	rev, err := parent.Collected()
	if err != nil || rev == 0 {
		return err
	}
	return r.recordGC(0, rev)
}

// recordGC stores progress, unless a snapshot has replaced the state that was collected.
func (r *Replica) recordGC(generation int, rev mvcc.Revision) error {
	r.host.gc.Lock()
	defer r.host.gc.Unlock()
	if r.gc.generation != generation {
		return nil
	}
	return r.writeGCLocked(rev)
}

// suspendGC resets the progress and voids a running collection. None starts until resumeGC.
func (r *Replica) suspendGC() error {
	r.host.gc.Lock()
	defer r.host.gc.Unlock()
	r.gc.generation++
	r.gc.suspended = true
	return r.writeGCLocked(0)
}

func (r *Replica) resumeGC() {
	r.host.gc.Lock()
	defer r.host.gc.Unlock()
	r.gc.suspended = false
	r.host.gc.rescan.Store(true)
}

func (r *Replica) writeGCLocked(rev mvcc.Revision) error {
	if err := r.host.setPosition(uint64(r.id)|progressBit, binary.BigEndian.AppendUint64(nil, uint64(rev))); err != nil {
		return err
	}
	r.gc.through, r.gc.loaded = rev, true
	if c := &r.host.gc; c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
	return nil
}
