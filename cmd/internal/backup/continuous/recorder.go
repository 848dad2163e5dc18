package continuous

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/task"
)

const (
	// tick is how long the recorder waits for a revision before it does its other work.
	tick = 100 * time.Millisecond
	// segmentBytes ends a segment early.
	segmentBytes = 4 << 20
	// otherClusterAfter is how long all endpoints may belong to another cluster. A brief misrouting must not
	// end a backup.
	otherClusterAfter = 10 * time.Second
	// gapEvery is the pause between looks for a gap while the stream fails, and the time limit of each.
	gapEvery = 5 * time.Second
)

// recorder writes one log to the spool. Its goroutine owns all fields.
type recorder struct {
	*service
	// log has the origin, and the tip of the last update.
	log     repository.Log
	builder *repository.Builder
	stream  *changes.Stream
	tasks   *task.Group
	book    leaseBook
	fulls   fullSchedule

	leases inbox[leasesPoll]
	users  inbox[usersPoll]
	full   inbox[fullResult]

	// position is the log's end, for the poll of users.
	position atomic.Int64
	// revised is the entry of the last revision that this recorder has added.
	revised repository.Position
	// doubted is when the users were last found outdated. interrupted says that the source was not read for a while.
	doubted     time.Time
	interrupted bool
	// doubtDue says that the log does not have that doubt yet.
	doubtDue bool

	stamped, sealed time.Time
	warned, probed  time.Time
	warn, warnSpool func(string, error)
}

// inbox holds a result of another goroutine until the log has reached its revision.
type inbox[T any] struct {
	results chan T
	held    *T
}

// take returns a result that is due, or nil.
func (in *inbox[T]) take(due func(*T) bool) *T {
	if in.held == nil {
		select {
		case result := <-in.results:
			in.held = &result
		default:
			return nil
		}
	}
	result := in.held
	if !due(result) {
		return nil
	}
	in.held = nil
	return result
}

// run records until an error. It returns the origin and the tip of what it has spooled.
func (r *recorder) run(ctx context.Context, etcd bool) (*repository.Log, error) {
	o := changes.SpoolOptions{MemoryBytes: 4 * segmentBytes}
	if !etcd {
		return &r.log, r.follow(ctx, o)
	}
	// Only a backlog on etcd needs the disk (H11), where it is not encrypted.
	return &r.log, r.withScratch(func(scratch changes.Scratch) error {
		o.Dir, o.Free = scratch.Dir, scratch.Free
		return r.follow(ctx, o)
	})
}

func (r *recorder) follow(ctx context.Context, o changes.SpoolOptions) (err error) {
	r.warn, r.warnSpool, r.tasks = r.warner("source"), r.warner("store"), task.NewGroup()
	r.leases.results, r.users.results, r.full.results = make(chan leasesPoll), make(chan usersPoll), make(chan fullResult, 1)
	r.fulls = fullSchedule{interval: r.FullInterval}
	if n := len(r.log.Fulls); n > 0 {
		r.fulls.last = r.log.Fulls[n-1].Time
	}
	r.stream = r.Source.Follow(r.log.Tip.Cursor, o)
	recorded := r.log.Tip.Auth
	r.interrupted = true
	r.position.Store(int64(r.builder.Tip().Position))
	r.tasks.Go(func(ctx context.Context) { r.pollLeases(ctx, r.leases.results) })
	r.tasks.Go(func(ctx context.Context) { r.pollUsers(ctx, recorded) })
	for err == nil {
		err = r.step(ctx)
	}
	r.tasks.Close()
	if f := r.full.take(func(*fullResult) bool { return true }); f != nil {
		r.writer.AbandonFull(f.ID)
	}
	if sealErr := errors.Join(r.seal(), r.stream.Close()); sealErr != nil {
		err = sealErr
	}
	return err
}

func (r *recorder) step(ctx context.Context) error {
	if err := r.spool.awaitRoom(ctx, r.warnSpool); err != nil {
		return err
	}
	wait, cancel := context.WithTimeout(ctx, min(tick, r.Interval))
	list, err := r.stream.Next(wait, segmentBytes/4)
	cancel()
	if err != nil && err != wait.Err() {
		return err
	}
	r.addRevisions(ctx, list)
	state := r.confirm()
	if len(list) > 0 || state.CurrentAt.After(r.doubted) {
		r.markDoubt(false)
	}
	if err := r.checkSource(ctx, state); err != nil {
		return err
	}
	// Polls and full backups count only once the stream has shown that the source continues the log.
	continues := state.Verified && !state.CurrentAt.IsZero()
	if r.addUsers(continues); continues {
		if err := r.addResults(); err != nil {
			return err
		}
		r.startFull()
	}
	r.position.Store(int64(r.builder.Tip().Position))
	if r.builder.Size() >= segmentBytes || time.Since(r.sealed) >= r.Interval {
		return r.seal()
	}
	return nil
}

func (r *recorder) addRevisions(ctx context.Context, list []changes.Revision) {
	if len(list) > 0 {
		r.checkUsers(ctx)
	}
	granted := r.lookUp(ctx, r.book.unknown(list))
	for i := range list {
		rev := &list[i]
		r.confirm()
		rev.Seen = r.stamp(rev.Seen)
		if grants := r.book.named(rev, granted); len(grants) > 0 {
			r.builder.Leases(rev.Seen, grants, false)
		}
		r.builder.Revision(rev)
		r.revised, _ = r.builder.End()
	}
}

// confirm notes when the source last had nothing beyond the log.
func (r *recorder) confirm() changes.State {
	_, end := r.builder.End()
	state := r.stream.State(end)
	if !state.CurrentAt.IsZero() {
		r.builder.Confirm(state.CurrentAt)
	}
	return state
}

// stamp keeps entries in order by the monotonic clock. Steps of the wall clock remain visible (J7).
func (r *recorder) stamp(t time.Time) time.Time {
	if t.After(r.stamped) {
		r.stamped = t
	}
	return r.stamped
}

func (r *recorder) checkSource(ctx context.Context, state changes.State) error {
	if state.Problem == nil {
		return nil
	}
	if r.interrupted = true; changes.Denied(state.Problem) {
		r.doubtUsers(time.Now(), true)
	}
	if time.Since(r.warned) >= retryAfter {
		r.warned = time.Now()
		r.warn("failed to read the source; retrying", state.Problem)
	}
	if state.ReplacedFor > otherClusterAfter {
		return state.Problem
	}
	return r.checkGap(ctx)
}

// checkGap ends the log at a gap in the source's revisions, which the stream would retry forever.
func (r *recorder) checkGap(ctx context.Context) error {
	if time.Since(r.probed) < gapEvery {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, gapEvery)
	defer cancel()
	_, end := r.builder.End()
	skips, _ := r.skips(ctx, end) // the stream reports failures of the source
	if r.probed = time.Now(); skips {
		return fmt.Errorf("%w: %s", ErrOtherHistory, skipReason(end))
	}
	return nil
}

func (r *recorder) addResults() error {
	_, end := r.builder.End()
	if l := r.leases.take(func(l *leasesPoll) bool { return l.Through <= end }); l != nil {
		if list, all := r.book.listed(*l); all || len(list) > 0 {
			r.builder.Leases(r.stamp(time.Now()), list, all)
		}
	}
	f := r.full.take(func(f *fullResult) bool { return f.Revision <= end })
	if f == nil {
		return nil
	}
	if r.fulls.finished(time.Now(), f.err == nil); f.err != nil {
		r.writer.AbandonFull(f.ID)
		return nil
	}
	r.builder.Full(r.stamp(time.Now()), f.Full)
	return r.seal()
}

func (r *recorder) startFull() {
	if !r.fulls.start(time.Now(), r.damaged.Swap(false)) {
		return
	}
	position, end := r.builder.End()
	r.tasks.Go(func(ctx context.Context) { r.full.results <- r.takeFull(ctx, position, end) })
}

// seal spools an update, unless nothing has changed.
func (r *recorder) seal() error {
	if r.sealed = time.Now(); r.denied.Swap(false) {
		r.doubtUsers(r.sealed, true)
	}
	u, err := r.builder.Seal(r.Keys)
	if err != nil || len(u.Segment) == 0 && u.Tip.Current.Equal(r.log.Tip.Current) && u.Tip.Users == r.log.Tip.Users {
		return err
	}
	r.log.Tip = u.Tip
	u.Tip.Cursor = r.conceal(u.Tip.Cursor)
	r.spool.put(u)
	return nil
}

// fullSchedule decides when a full backup starts.
type fullSchedule struct {
	interval time.Duration
	// last is when the log's newest was completed, or zero if it needs one.
	last     time.Time
	running  bool
	wanted   bool
	failures int
	retry    time.Time
}

// start reports whether to start one now. A request is remembered until a backup that starts after it has succeeded.
func (s *fullSchedule) start(now time.Time, request bool) bool {
	s.wanted = s.wanted || request
	if s.running || now.Before(s.retry) || !s.wanted && !s.last.IsZero() && now.Sub(s.last).Abs() < s.interval {
		return false
	}
	s.running, s.wanted = true, false
	return true
}

func (s *fullSchedule) finished(now time.Time, succeeded bool) {
	if s.running = false; succeeded {
		s.last, s.failures, s.retry = now, 0, time.Time{}
		return
	}
	// Each attempt costs the source a read of all keys.
	s.wanted, s.retry = true, now.Add(retryAfter<<min(s.failures, 9))
	s.failures++
}

// fullResult has only the ID after an error.
type fullResult struct {
	repository.Full
	err error
}
