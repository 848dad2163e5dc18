package continuous

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/raise"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/task"
	"braid/mvcc"
)

// ErrOtherHistory reports a source that does not continue the repository's newest timeline.
var ErrOtherHistory = errors.New("the source does not continue the repository")

// raisedMin is a gap that a restore or a recovery has made (U2). Smaller ones count as writes that were missed.
const raisedMin = raise.Step * 9 / 10

// startAttempts is few, so that wrong endpoints or credentials fail the start.
const startAttempts = 4

// start says how recording begins.
type start struct {
	origin repository.Origin
	// last is the repository's newest log, if any.
	last *repository.Log
	// continues says that the source still has its last revision. Otherwise another log begins.
	continues bool
	// hole says that it has compacted that revision, so that restore points may be lost.
	hole bool
}

// observed is what the source says about the end of a log.
type observed struct {
	cluster   uint64
	head      mvcc.Revision
	compacted bool
	cursor    changes.Cursor // unless it is compacted, or beyond head
	skips     bool           // the next revision has no changes
}

// decide chooses between continuing a log, a hole, and a new timeline (J9).
func decide(last *repository.Log, o observed, newTimeline bool) (start, error) {
	if last == nil {
		return start{origin: repository.Origin{Timeline: 1, Cluster: o.cluster}}, nil
	}
	var reason string
	switch end := last.Tip.Cursor; {
	case o.cluster != last.Cluster:
		reason = fmt.Sprintf("it is cluster %x, and timeline %d is of cluster %x", o.cluster, last.Timeline, last.Cluster)
	case o.head < end.Revision:
		reason = fmt.Sprintf("it went back from revision %d to %d, as after a restore", end.Revision, o.head)
	case o.compacted && (o.head-end.Revision >= raisedMin || raise.Overtook(end.Revision, o.head, last.Through())):
		reason = fmt.Sprintf("its revision was raised from %d to %d, as after a restore", end.Revision, o.head)
	case !o.compacted && !o.cursor.Matches(end):
		reason = fmt.Sprintf("its revision %d has other changes than before, as after a restore", end.Revision)
	case o.skips:
		reason = skipReason(end.Revision)
	case o.compacted && newTimeline: // a small raise looks like missed writes, so only the operator knows
		return start{origin: repository.Origin{Timeline: last.Timeline + 1, Cluster: o.cluster}, last: last, hole: true}, nil
	default:
		return start{origin: last.Origin, last: last, continues: !o.compacted, hole: o.compacted}, nil
	}
	if !newTimeline {
		return start{}, fmt.Errorf("%w: %s", ErrOtherHistory, reason)
	}
	return start{origin: repository.Origin{Timeline: last.Timeline + 1, Cluster: o.cluster}, last: last}, nil
}

func (s *service) plan(ctx context.Context, last *repository.Log) (start, error) {
	if last != nil && !s.NewTimeline {
		// Otherwise the endpoint that responds first names the source, even if it is a stale one.
		s.Source.Expect(last.Cluster)
	}
	o, err := s.observe(ctx, last)
	// A change of users can end the token between two requests.
	for attempt := 1; err != nil && attempt < startAttempts && task.Sleep(ctx, tick) == nil; attempt++ {
		o, err = s.observe(ctx, last)
	}
	if changes.OnlyOtherClusters(err) {
		return start{}, fmt.Errorf("%w: %w", ErrOtherHistory, err)
	}
	if err != nil {
		return start{}, fmt.Errorf("failed to read the source: %w", err)
	}
	if last == nil || !last.Tip.Cursor.Concealed() {
		return decide(last, o, s.NewTimeline)
	}
	plain := o.cursor
	o.cursor = plain.Conceal(s.secret)
	at, err := decide(last, o, s.NewTimeline)
	if at.continues { // the stream needs the plain cursor
		at.last = new(*last)
		at.last.Tip.Cursor = plain
	}
	return at, err
}

// conceal returns a cursor as the catalog may show it. The catalog of an encrypted repository is not encrypted.
func (s *service) conceal(c changes.Cursor) changes.Cursor {
	if !s.Keys.Encrypts() {
		return c
	}
	return c.Conceal(s.secret)
}

func (s *service) observe(ctx context.Context, last *repository.Log) (o observed, err error) {
	if _, err := s.Source.IsEtcd(ctx); err != nil { // refuses an unsupported release
		return o, err
	}
	o.head, err = s.Source.Head(ctx)
	if o.cluster = s.Source.Cluster(); err != nil || last == nil || o.cluster != last.Cluster || o.head < last.Tip.Cursor.Revision {
		return o, err
	}
	err = s.withScratch(func(scratch changes.Scratch) (err error) {
		o.cursor, err = s.Source.CursorAt(ctx, last.Tip.Cursor.Revision, scratch)
		return err
	})
	if err == nil {
		o.skips, err = s.skips(ctx, last.Tip.Cursor.Revision)
	}
	if errors.Is(err, changes.ErrCompacted) {
		o.compacted, err = true, nil
	}
	return o, err
}

// skips reports whether the source was raised at a revision without a compaction. No stream can pass that gap (H1).
func (s *service) skips(ctx context.Context, end mvcc.Revision) (bool, error) {
	// etcdutl refuses such a raise, and the watch would make etcd decode the whole backlog.
	if etcd, err := s.Source.IsEtcd(ctx); err != nil || etcd {
		return false, err
	}
	if head, err := s.Source.Head(ctx); err != nil || head <= end {
		return false, err
	}
	next, cursor, err := s.Source.Read(ctx, end+1)
	return err == nil && len(next.Versions) == 0 && !cursor.Compacted, err
}

func skipReason(end mvcc.Revision) string {
	return fmt.Sprintf("it skips revision %d, as after a restore", end+1)
}

// record runs one recorder after another, because each hole begins a log.
func (s *service) record(ctx context.Context, at start) error {
	warn := s.warner("source")
	etcd, err := persist(ctx, warn, func() (bool, error) { return s.Source.IsEtcd(ctx) })
	if err != nil {
		return err
	}
	for {
		r, err := persist(ctx, warn, func() (*recorder, error) { return s.newRecorder(ctx, at) })
		if err != nil {
			return err
		}
		last, err := r.run(ctx, etcd)
		if errors.Is(err, changes.ErrDiverged) || errors.Is(err, changes.ErrOtherCluster) {
			return fmt.Errorf("%w: %w", ErrOtherHistory, err)
		} else if !errors.Is(err, changes.ErrCompacted) {
			return err
		}
		head, err := persist(ctx, warn, func() (mvcc.Revision, error) { return s.Source.Head(ctx) })
		if err == nil {
			at, err = decide(last, observed{cluster: last.Cluster, head: head, compacted: true}, false)
		}
		if err != nil {
			return err
		}
	}
}

// persist repeats a request to the source until it succeeds or ctx ends.
func persist[T any](ctx context.Context, warn func(string, error), request func() (T, error)) (T, error) {
	for {
		result, err := request()
		if err == nil {
			return result, nil
		} else if ctx.Err() != nil {
			return result, ctx.Err()
		}
		warn("failed to read the source; retrying", err)
		if err := task.Sleep(ctx, retryAfter); err != nil {
			return result, err
		}
	}
}

func (s *service) newRecorder(ctx context.Context, at start) (*recorder, error) {
	timeline := zap.Int("timeline", at.origin.Timeline)
	if at.continues {
		s.Logger.Info("continuing backup", timeline, zap.Int64("revision", int64(at.last.Tip.Cursor.Revision)))
		return &recorder{service: s, log: *at.last, builder: repository.ContinueLog(at.last.CheckedTip())}, nil
	}
	// The first full backup comes later, so it has these users or newer ones.
	users, err := s.Source.AuthState(ctx)
	if err != nil {
		return nil, err
	}
	head, err := s.Source.Head(ctx)
	if err != nil {
		return nil, err
	}
	first, cursor, err := s.Source.Read(ctx, head)
	if err != nil {
		return nil, err
	}
	var end repository.Tip
	if at.last != nil {
		end = at.last.Tip
	}
	if at.hole {
		s.metrics.loss.SetToCurrentTime()
		s.Logger.Warn("the source compacted revisions before they were read; they cannot be restored", timeline,
			zap.Int64("after-revision", int64(end.Cursor.Revision)), zap.Int64("before-revision", int64(head)))
	} else {
		s.Logger.Info("starting timeline", timeline, zap.Int64("revision", int64(head)))
	}
	return &recorder{service: s, log: repository.Log{Origin: at.origin, Tip: repository.Tip{Cursor: cursor, Auth: users}},
		builder: repository.BeginLog(at.origin, end.Position, &first, cursor, users)}, nil
}
