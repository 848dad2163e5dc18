package changes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/admin/adminpb"
	"braid/cmd/internal/rescue/snapfile"
	"braid/cmd/internal/task"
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
	// laggingSamples is for how many samples in a row a watch must be two passes behind to count as lagging.
	laggingSamples = 4
)

var errLagging = errors.New("the watch lags")

func (m *member) isEtcd(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, m.source.cfg.Timeout)
	defer cancel()
	_, err := adminpb.NewAdminClient(m.conn).PDStatus(ctx, &adminpb.PDStatusRequest{})
	if status.Code(err) == codes.Unimplemented {
		return true, nil
	}
	return false, err
}

func (st *Stream) newestHead() (head mvcc.Revision) {
	st.update(func() { head = st.head })
	return head
}

// run returns errLagging if another round should follow.
func (r *round) run(ctx context.Context) (err error) {
	deliver := func(list []Revision) error { return r.deliver(ctx, list) }
	if !r.etcd || r.st.newestHead()-r.from.Revision < passRevisions {
		return r.tail(ctx, r.from.Revision, true, deliver)
	}
	head, err := r.m.head(ctx)
	if err != nil {
		return err
	}
	ahead := head + 2*passRevisions // still in the future when the watch is created
	live := r.startPart(ctx, r.st.spool.o, func(ctx context.Context, put func([]Revision) error) error { return r.tail(ctx, ahead, false, put) })
	defer func() { err = errors.Join(err, live.close()) }()
	if head-r.from.Revision >= snapshotBacklog && r.st.spool.o.Dir != "" {
		if err := r.readSnapshot(ctx, ahead); err != nil {
			return err
		}
	}
	for r.next < ahead {
		if err := r.readWave(ctx, ahead); err != nil {
			return err
		}
	}
	return live.forward(ctx, deliver)
}

// tail watches until the watch fails, or falls behind on etcd although its revisions are taken.
func (r *round) tail(ctx context.Context, from mvcc.Revision, exists bool, deliver func([]Revision) error) error {
	if !r.etcd {
		return r.m.watch(ctx, from, exists, deliver)
	}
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
	err := r.m.watch(ctx, from, exists, func(list []Revision) error {
		if len(list) > 0 {
			received.Store(int64(list[len(list)-1].Number))
		}
		delivering.Store(true)
		defer delivering.Store(false)
		return deliver(list)
	})
	return cmp.Or(context.Cause(ctx), err)
}

// part is a watch that reads into a spool of its own, until the revisions before it have been delivered.
type part struct {
	spool  *spool
	cancel func()
	done   chan struct{}
}

func (r *round) startPart(ctx context.Context, o SpoolOptions, read func(ctx context.Context, put func([]Revision) error) error) *part {
	p := &part{spool: newSpool(o), done: make(chan struct{})}
	ctx, p.cancel = context.WithCancel(ctx)
	go func() {
		defer close(p.done)
		p.spool.end(read(ctx, func(list []Revision) error { return p.spool.put(ctx, list) }))
	}()
	return p
}

// forward returns the error that ended the part, after all its revisions.
func (p *part) forward(ctx context.Context, deliver func([]Revision) error) error {
	for {
		list, err := p.spool.take(ctx, 1<<20)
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
	if err := p.spool.close(); err != nil {
		return &spoolError{err}
	}
	return nil
}

// readWave delivers the next revisions below end, with one watcher for each pass's worth of them.
func (r *round) readWave(ctx context.Context, end mvcc.Revision) (err error) {
	o := r.st.spool.o
	o.MemoryBytes = max(o.MemoryBytes/waveWatchers, 1)
	first := r.next
	if !r.verified {
		first = r.from.Revision
	}
	var parts []*part
	defer func() {
		for _, p := range parts {
			err = errors.Join(err, p.close())
		}
	}()
	for from := first; from < end && len(parts) < waveWatchers; from += passRevisions {
		last, exists := min(from+passRevisions, end)-1, from == r.from.Revision
		parts = append(parts, r.startPart(ctx, o, func(ctx context.Context, put func([]Revision) error) error {
			return r.m.watch(ctx, from, exists, func(list []Revision) error {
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
			return err
		}
	}
	return nil
}

// readSnapshot delivers the revisions below end from the history in a snapshot, which takes no lock. It delivers none
// if there is no snapshot with all of them; watches then do the work, or find out why they cannot.
func (r *round) readSnapshot(ctx context.Context, end mvcc.Revision) (err error) {
	r.st.update(func() { r.st.waiting = true })
	defer r.st.update(func() { r.st.waiting, r.st.heard = false, time.Now() })
	failure := r.st.source.Snapshot(ctx, Scratch{Dir: r.st.spool.o.Dir, Free: r.st.spool.o.Free}, func(c *snapfile.Content) error {
		if c.Floor >= r.from.Revision {
			return nil
		}
		for rev, readErr := range Revisions(c, r.from.Revision) {
			if readErr != nil || rev.Number >= end || !r.verified && rev.Number != r.from.Revision {
				return readErr
			}
			if err = r.deliver(ctx, []Revision{rev}); err != nil {
				break
			}
		}
		return nil
	})
	if failure != nil {
		r.st.update(func() { r.st.problem = failure })
	}
	return err
}
