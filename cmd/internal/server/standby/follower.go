package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/standbypb"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

const (
	retryAfter = time.Second
	// Leases, users and the compaction revision are polled this often. A slow listing of leases is repeated less often,
	// so that it takes at most a tenth of the time.
	leasesEvery, usersEvery, compactionEvery = 500 * time.Millisecond, time.Second, time.Second
	// lookupsPerPoll known leases are looked up again with each listing, and lookupsFenced during a cut-over, because
	// an id can be granted again with another TTL.
	lookupsPerPoll, lookupsFenced = 16, 10_000
)

var errNotLeading = errors.New("this member no longer leads")

// follower copies the source during one leadership, until its first error.
type follower struct {
	s      *Service
	source *changes.Source
	writer *writer
	gate   usersGate

	stream   atomic.Pointer[changes.Stream]
	step     atomic.Pointer[step]
	problems sync.Map // the last error of each kind of work, by its name
}

// step is the progress of a load, in bytes.
type step struct {
	name        string
	done, total int64
}

// follow runs a follower. It returns nil if that ends because the leadership or the phase has.
func (s *Service) follow(ctx context.Context) error {
	var monitor sync.WaitGroup
	defer monitor.Wait()
	run, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	monitor.Go(func() {
		for task.Sleep(run, pollEvery) == nil {
			if v, err := s.store.local(); err != nil {
				cancel(err)
			} else if !v.state.Follows() {
				cancel(errStopped)
			} else if !s.leading() {
				cancel(errNotLeading)
			}
		}
	})
	f := &follower{s: s}
	err := f.run(run, ctx)
	switch {
	case changes.IsFinal(err) || errors.Is(err, errTooLarge):
		return f.fail(ctx, err)
	case run.Err() != nil || errors.Is(err, errStopped) || !s.leading():
		return nil
	}
	return err
}

// fail stops the standby for good, unless another follower could go on.
func (f *follower) fail(ctx context.Context, cause error) error {
	state, err := f.s.store.update(ctx, func(v view) ([]pdpb.Setting, error) {
		// A deposed leader's cursor proves nothing, and a load can resume from a new snapshot (H9).
		if v.revision != f.writer.applied() || !v.state.Loaded && errors.Is(cause, changes.ErrCompacted) {
			return nil, cause
		}
		v.state.Fail(cause)
		return nil, nil
	})
	if err == nil && state.Phase == standbypb.Phase_FAILED {
		f.s.cfg.Logger.Error("standby has stopped following its source for good; start a new one on empty data directories", zap.Error(cause))
	}
	return err
}

// run follows until ctx ends. A forced promotion ends ctx, but not service.
func (f *follower) run(ctx, service context.Context) (err error) {
	s := f.s
	if f.writer, err = newWriter(ctx, &s.cfg, s.store, (*standbypb.State).Follows); err != nil {
		return err
	}
	v, err := s.store.confirmed(ctx)
	if err != nil {
		return err
	}
	if f.source, err = s.openSource(v.state); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.source.Close()) }()
	s.follower.Store(f)
	defer func() {
		s.lag.observe(f)
		s.follower.Store(nil)
	}()
	var stream *changes.Stream
	if v.state.Loaded {
		stream, err = f.resume(ctx)
	} else {
		stream, err = f.load(ctx)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stream.Close()) }()
	if err := f.finishLoad(ctx); err != nil {
		return err
	}
	s.lag.setProblem(nil)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return f.followKeys(ctx, stream) })
	group.Go(func() error { return f.followLeases(ctx) })
	group.Go(func() error { return f.followUsers(ctx) })
	group.Go(func() error { return f.followCompaction(ctx) })
	group.Go(func() error { return f.followMembers(ctx) })
	group.Go(func() error { return f.logProblems(ctx) })
	err = group.Wait()
	lost := f.importReceived(service, stream)
	if lost != nil {
		s.cfg.Logger.Warn("failed to import the last revisions that the source has sent", zap.Error(lost))
	}
	return err
}

// resume continues after the applied revision, which is the cursor.
func (f *follower) resume(ctx context.Context) (*changes.Stream, error) {
	v, err := f.s.store.local()
	if err != nil {
		return nil, err
	}
	floor := func() mvcc.Revision { return max(f.s.cfg.Cluster.Mark().Floor, mvcc.Revision(v.state.LoadedFloor)) }
	cursor, err := localCursor(ctx, f.s.cfg.Engine, f.writer.applied(), floor)
	if err != nil {
		return nil, err
	}
	f.s.cfg.Logger.Info("standby resumes following its source", zap.Int64("revision", int64(cursor.Revision)))
	stream := f.source.Follow(cursor, f.s.spool())
	f.stream.Store(stream)
	return stream, nil
}

// edit changes the state while the standby follows.
func (f *follower) edit(ctx context.Context, change func(*standbypb.State)) (*standbypb.State, error) {
	return f.s.store.edit(ctx, func(s *standbypb.State) error {
		if !s.Follows() {
			return errStopped
		}
		change(s)
		return nil
	})
}

// write waits for room, and then imports.
func (f *follower) write(ctx context.Context, list []changes.Revision, through mvcc.Revision, sparse bool) error {
	for !f.report("write keys", f.s.cfg.Room()) {
		if err := task.Sleep(ctx, retryAfter); err != nil {
			return err
		}
	}
	return f.writer.write(ctx, list, through, sparse)
}

func (f *follower) followKeys(ctx context.Context, stream *changes.Stream) error {
	for {
		list, err := stream.Next(ctx, importBytes)
		if err != nil {
			return err
		}
		last := list[len(list)-1].Number
		f.gate.held = list
		err = f.confirmUsers(ctx, last)
		if err == nil {
			err = f.write(ctx, list, last, false)
		}
		if err != nil {
			return err
		}
		f.gate.held = nil
	}
}

// report keeps the result of some work for the status, and returns whether it succeeded.
func (f *follower) report(work string, err error) bool {
	if err == nil {
		f.problems.Delete(work)
	} else {
		f.problems.Store(work, fmt.Errorf("failed to %s: %w", work, err))
	}
	return err == nil
}

func (f *follower) state() changes.State {
	if stream := f.stream.Load(); stream != nil {
		return stream.State(f.writer.applied())
	}
	return changes.State{}
}

// problem returns why the follower is not making progress, or nil.
func (f *follower) problem() error {
	problem := f.state().Problem
	f.problems.Range(func(_, err any) bool {
		problem = cmp.Or(problem, err.(error))
		return problem == nil
	})
	return problem
}

func (f *follower) logProblems(ctx context.Context) error {
	var logged time.Time
	for task.Sleep(ctx, retryAfter) == nil {
		switch err := f.problem(); {
		case err != nil && time.Since(logged) > time.Minute:
			logged = time.Now()
			f.s.cfg.Logger.Warn("standby failed to follow its source; retrying", zap.Error(err))
		case err == nil && !logged.IsZero():
			logged = time.Time{}
			f.s.cfg.Logger.Info("standby follows its source again")
		}
	}
	return ctx.Err()
}

// poll reads from the source, and reports whether the result may be used. That of a source that was restored must not.
func (f *follower) poll(work string, read func() error) bool {
	return f.state().Verified && f.report(work, read()) && f.state().Verified
}

// pause waits for d, but only briefly during a cut-over, which waits for the follower.
func (f *follower) pause(ctx context.Context, d time.Duration) error {
	for end := time.Now().Add(d); ; {
		if err := task.Sleep(ctx, pollEvery); err != nil || f.cuttingOver() || time.Now().After(end) {
			return err
		}
	}
}

func (f *follower) cuttingOver() bool {
	v, err := f.s.store.local()
	return err == nil && v.state.GetPhase() == standbypb.Phase_CUTOVER // follow ends on an error
}

func (f *follower) followLeases(ctx context.Context) error {
	for known := map[int64]int64{}; ; { // any id may have been granted again while no follower ran
		f.writer.forgetAttached(known)
		lookups := lookupsPerPoll
		if f.cuttingOver() {
			lookups = lookupsFenced
		}
		for id := range known { // in random order
			if lookups--; lookups < 0 {
				break
			}
			delete(known, id)
		}
		began := time.Now()
		var listed changes.Leases
		if f.poll("list the source's leases", func() (err error) { listed, err = f.source.Leases(ctx, known); return err }) {
			if err := f.writer.setLeases(ctx, listed); err != nil {
				return err
			}
			known = listed.TTL
		}
		if err := f.pause(ctx, min(max(leasesEvery, 10*time.Since(began)), 10*time.Second)); err != nil {
			return err
		}
	}
}

// followMembers records the source's members, so that a forced promotion can ask those that --standby-of lacks.
func (f *follower) followMembers(ctx context.Context) error {
	for pause := time.Duration(0); task.Sleep(ctx, pause) == nil; {
		if pause = pollEvery; !f.state().Verified { // a forced promotion may come at any time
			continue
		}
		var members []*pb.Member
		if pause = retryAfter; !f.poll("list the source's members", func() (err error) { members, err = f.source.Members(ctx); return err }) {
			continue
		}
		var urls []string
		for _, m := range members {
			urls = append(urls, m.ClientURLs...)
		}
		slices.Sort(urls)
		if _, err := f.edit(ctx, func(s *standbypb.State) { s.SourceMembers, s.SourceUrls = int32(len(members)), slices.Compact(urls) }); err != nil {
			return err
		}
		pause = time.Minute
	}
	return ctx.Err()
}

func (f *follower) followCompaction(ctx context.Context) error {
	for {
		known := f.s.cfg.Cluster.Mark().Floor
		var floor mvcc.Revision
		if f.poll("read the source's compaction revision", func() (err error) { floor, err = f.source.Compaction(ctx, known); return err }) {
			err := f.writer.replica.WaitRevision(ctx, floor)
			if err == nil {
				err = f.s.compact(ctx, floor)
			}
			if err != nil {
				return err
			}
		}
		if err := f.pause(ctx, compactionEvery); err != nil {
			return err
		}
	}
}

// compact raises the compaction revision to at least floor.
func (s *Service) compact(ctx context.Context, floor mvcc.Revision) error {
	if floor <= s.cfg.Cluster.Mark().Floor {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	if _, err := s.cfg.Cluster.Compact(ctx, int64(floor), pdpb.CompactHash{}); err != nil && !errors.Is(err, regionpb.ErrorOf(regionpb.Compacted)) {
		return fmt.Errorf("failed to compact at revision %d: %w", floor, err)
	}
	return nil
}
