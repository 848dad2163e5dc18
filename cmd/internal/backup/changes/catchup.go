package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"braid/cmd/internal/backup/snapfile"
	"braid/cmd/internal/backup/spool"
	"braid/cmd/internal/base/task"
	"braid/mvcc"
)

// etcd serves lagging watchers in passes. A pass decodes the whole backlog under the lock that writers need, and gives
// each watcher only passRevisions, so one watcher never catches up with a busy cluster (H11). But a pass serves many
// watchers at once, and one that starts at a future revision does not lag.
const (
	passRevisions = 1000
	// waveWatchers read the backlog at once. Each lengthens a pass, which offers every event to every watcher.
	waveWatchers = 64
	// snapshotBacklog is the number of revisions from which a snapshot is read instead, because a pass grows with them.
	snapshotBacklog = 250_000
	// backlogBytes bounds the responses of one wave together. Each is in memory several times while it is decoded.
	backlogBytes = 32 << 20
	// liveBytes bounds a response to a watcher that does not lag, which is one revision.
	liveBytes = 256 << 20
	// laggingSamples is for how many samples in a row a watch must be two passes behind to count as lagging.
	laggingSamples = 4
)

var errLagging = errors.New("the watch lags")

func (st *Stream) newestHead() (head mvcc.Revision) {
	st.update(func() { head = st.head })
	return head
}

// run returns errLagging if another round should follow.
func (r *round) run(ctx context.Context) (err error) {
	deliver := func(list []Revision) error { return r.deliver(ctx, list) }
	if !r.etcd {
		return r.m.watch(ctx, watchRequest{from: r.from.Revision, exists: true}, deliver)
	}
	head, err := r.m.head(ctx)
	if err != nil {
		return err
	}
	ahead := head + 1
	if head-r.from.Revision >= passRevisions {
		ahead = head + 2*passRevisions // still in the future when the watch is created, however busy the source is
	}
	created := make(chan struct{})
	live := r.startPart(ctx, r.st.spool.Options, func(ctx context.Context, put func([]Revision) error) error {
		signal := sync.OnceFunc(func() { close(created) })
		defer signal()
		return r.tail(ctx, ahead, func(list []Revision) error { signal(); return put(list) })
	})
	defer func() { err = errors.Join(err, live.close()) }()
	<-created // before a pass delays it
	if err := r.readBacklog(ctx, ahead); err != nil {
		return err
	}
	return live.forward(ctx, deliver)
}

// needed returns the revision that deliver expects next.
func (r *round) needed() mvcc.Revision {
	if !r.verified {
		return r.from.Revision
	}
	return r.next
}

// readBacklog delivers the revisions below end. Large revisions make the waves narrower, and a backlog that would then
// take many passes is read from a snapshot (H13).
func (r *round) readBacklog(ctx context.Context, end mvcc.Revision) error {
	for width, snapshots := waveWatchers, 0; r.needed() < end; {
		from := r.needed()
		if width == 0 || snapshots == 0 && int(end-from) >= snapshotBacklog*width/waveWatchers {
			if err := r.readSnapshot(ctx, end, DownloadPause(snapshots)); err != nil {
				return err
			}
			if snapshots++; r.needed() > from {
				width = waveWatchers
			}
			continue
		}
		switch watchers, err := r.readWave(ctx, end, width); {
		case errors.Is(err, errTooLarge):
			width = (watchers + 2) / 4 // zero only after a single watcher
		case err != nil:
			return err
		}
	}
	return nil
}

// tail watches etcd until the watch fails, or falls behind although its revisions are taken.
func (r *round) tail(ctx context.Context, from mvcc.Revision, deliver func([]Revision) error) error {
	var monitor sync.WaitGroup
	defer monitor.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var received atomic.Int64
	var delivering atomic.Bool
	received.Store(int64(from))
	monitor.Go(func() {
		for behind, head := 0, from; behind < laggingSamples; head = r.st.newestHead() {
			if task.Sleep(ctx, headEvery) != nil {
				return
			}
			if behind++; delivering.Load() || int64(head)-received.Load() < 2*passRevisions {
				behind = 0
			}
		}
		cancel(errLagging)
	})
	err := r.m.watch(ctx, watchRequest{from: from, etcd: true, bytesMax: liveBytes}, func(list []Revision) error {
		if len(list) > 0 {
			received.Store(int64(list[len(list)-1].Number))
		}
		delivering.Store(true)
		defer delivering.Store(false)
		return deliver(list)
	})
	if errors.Is(err, errTooLarge) {
		return errLagging // the next round reads it as a backlog
	}
	return cmp.Or(context.Cause(ctx), err)
}

// part is a watch that reads into a spool of its own, until the revisions before it have been delivered.
type part struct {
	spool  *spool.Queue[Revision]
	cancel func()
	done   chan struct{}
}

func (r *round) startPart(ctx context.Context, o SpoolOptions, read func(ctx context.Context, put func([]Revision) error) error) *part {
	p := &part{spool: newSpool(o), done: make(chan struct{})}
	ctx, p.cancel = context.WithCancel(ctx)
	go func() {
		defer close(p.done)
		p.spool.End(read(ctx, func(list []Revision) error { return enqueue(ctx, p.spool, list) }))
	}()
	return p
}

// forward returns the error that ended the part, after all its revisions.
func (p *part) forward(ctx context.Context, deliver func([]Revision) error) error {
	for {
		list, err := p.spool.Take(ctx, 1<<20)
		if err == nil {
			err = deliver(list)
		}
		if err != nil {
			return err
		}
	}
}

func (p *part) close() error {
	p.cancel()
	<-p.done
	return p.spool.Close()
}

// readWave delivers the next revisions below end, with one watcher for each pass's worth of them, and at most width.
// It returns how many watchers shared backlogBytes.
func (r *round) readWave(ctx context.Context, end mvcc.Revision, width int) (watchers int, err error) {
	head, err := r.m.head(ctx)
	if err != nil {
		return 0, err
	}
	o := r.st.spool.Options
	o.MemoryBytes = max(o.MemoryBytes/waveWatchers, 1)
	first := r.needed()
	watchers = min(width, 1+int(max(min(head, end-1)-first, 0)/passRevisions))
	var parts []*part
	defer func() {
		for _, p := range parts {
			err = errors.Join(err, p.close())
		}
	}()
	for from := first; from < end && (len(parts) < watchers || from > head); {
		w, last := watchRequest{from: from, exists: from == r.from.Revision, etcd: true, bytesMax: liveBytes}, end-1
		if from <= head {
			w.bytesMax, last = backlogBytes/watchers, min(last, head, from+passRevisions-1)
		}
		from = last + 1
		parts = append(parts, r.startPart(ctx, o, func(ctx context.Context, put func([]Revision) error) error {
			return r.m.watch(ctx, w, func(list []Revision) error {
				n := len(list)
				if n == 0 || list[n-1].Number < last {
					return put(list)
				}
				return cmp.Or(put(slices.DeleteFunc(list, func(x Revision) bool { return x.Number > last })), errEnough)
			})
		}))
	}
	for _, p := range parts {
		if err := p.forward(ctx, func(list []Revision) error { return r.deliver(ctx, list) }); !errors.Is(err, errEnough) {
			return watchers, err
		}
	}
	return watchers, nil
}

// readSnapshot delivers the revisions below end from the history in a snapshot, which takes no lock. If there is no
// snapshot, it reports the problem and delivers none.
func (r *round) readSnapshot(ctx context.Context, end mvcc.Revision, pause time.Duration) (err error) {
	r.st.update(func() { r.st.waiting = true })
	defer r.st.update(func() { r.st.waiting, r.st.heard = false, time.Now() })
	if err := task.Sleep(ctx, pause); err != nil {
		return err
	}
	from, failure := r.needed(), errors.New("there is no directory for it")
	if o := r.st.spool.Options; o.Dir != "" {
		failure = r.st.source.Snapshot(ctx, Scratch{Dir: o.Dir, Free: o.Free}, func(c *snapfile.Content) error {
			if r.verified && c.Floor == from { // only the cursor's revision may lack its deletions (H1)
				if partial, err := c.Partial(); partial || err != nil {
					return cmp.Or(err, compactedAt(c.Floor))
				}
			}
			for rev, readErr := range history(c, from) {
				if readErr != nil || rev.Number >= end {
					return readErr
				}
				if err = r.deliver(ctx, []Revision{rev}); err != nil {
					break
				}
			}
			return nil
		})
	}
	if IsFinal(failure) {
		return failure
	} else if failure != nil {
		r.st.update(func() {
			r.st.problem = fmt.Errorf("the changes from revision %d on are so large that they need a snapshot: %w", from, failure)
		})
	}
	return err
}
