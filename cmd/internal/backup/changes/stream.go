package changes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/spool"
	"braid/cmd/internal/base/task"
	"braid/mvcc"
)

const (
	// headEvery is how often a stream reads the source's revision, which measures the lag and detects a member that
	// is partitioned from its cluster.
	headEvery = 250 * time.Millisecond
	// stallAfter is how long a watch may deliver nothing while the source is ahead.
	stallAfter = 30 * time.Second
	// reconnectAfter is the pause after every member has failed.
	reconnectAfter = 200 * time.Millisecond
	// doublingsMax bounds how often watches that lead nowhere double that pause, to almost a minute.
	doublingsMax = 8
	// samplesMax bounds the remembered revisions of the source. Beyond it, every other one is dropped.
	samplesMax = 4096
)

// errUnusable marks the failures that cost the source a read of its history, and that a new watch is likely to repeat.
var errUnusable = errors.New("the watch delivered")

// Stream delivers every revision after a cursor, whole and in order. It reads ahead into a spool, because a watcher
// that lags is expensive for etcd and can be overtaken by a compaction. It reconnects until it meets a final error.
// Next and SkipTo belong to one goroutine.
type Stream struct {
	source *Source
	spool  *spool.Queue[Revision]
	tasks  *task.Group
	start  mvcc.Revision
	// last is the revision that Next returned last, if it is known.
	last *Revision

	mu       sync.Mutex
	received mvcc.Revision
	head     mvcc.Revision // as last read, also from a member that is not verified
	waiting  bool          // for room in the spool, or for a snapshot
	heard    time.Time     // of the last watch response
	verified bool
	problem  error
	foreign  foreignRounds
	samples  []sample // ascending
}

// foreignRounds spans consecutive rounds in which every endpoint reported another cluster. first and last are the
// times at which those rounds ended.
type foreignRounds struct{ first, last time.Time }

func (f *foreignRounds) add(now time.Time) {
	if f.first.IsZero() {
		f.first = now
	}
	f.last = now
}

// sample says that the source had no revision above head at a time.
type sample struct {
	head mvcc.Revision
	at   time.Time
}

// Follow streams the revisions after from. The stream must be closed.
func (s *Source) Follow(from Cursor, o SpoolOptions) *Stream {
	st := &Stream{source: s, spool: newSpool(o), tasks: task.NewGroup(), start: from.Revision, received: from.Revision}
	st.tasks.Go(func(ctx context.Context) { st.spool.End(st.run(ctx, from)) })
	return st
}

// FollowHead streams the revisions after the source's newest. Call it before taking a snapshot, and SkipTo afterwards.
func (s *Source) FollowHead(ctx context.Context, o SpoolOptions) (*Stream, error) {
	for {
		head, err := s.Head(ctx)
		if err != nil {
			return nil, err
		}
		r, cursor, err := s.Read(ctx, head)
		if errors.Is(err, ErrCompacted) {
			continue // nothing depends on that revision yet
		}
		if err != nil {
			return nil, err
		}
		st := s.Follow(cursor, o)
		st.last = &r
		return st, nil
	}
}

// Start returns the revision after which the stream began.
func (st *Stream) Start() mvcc.Revision { return st.start }

// Received returns the last revision that Next can return without waiting for the source.
func (st *Stream) Received() mvcc.Revision {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.received
}

// Close ends the stream and removes its spool.
func (st *Stream) Close() error {
	st.tasks.Close()
	return st.spool.Close()
}

// Next waits for revisions, and returns at least one and about bytesMax at most. An error of ctx leaves the stream
// usable. Any other error comes after all revisions that were received, and ends it.
func (st *Stream) Next(ctx context.Context, bytesMax int) ([]Revision, error) {
	list, err := st.spool.Take(ctx, bytesMax)
	if err == nil {
		st.last = new(list[len(list)-1])
	}
	return list, err
}

// SkipTo discards the revisions through rev, and returns the last of them. The stream must come from FollowHead. If rev
// is the revision that it began at, and the source's compaction revision too, deletions may be missing.
func (st *Stream) SkipTo(ctx context.Context, rev mvcc.Revision) (Revision, error) {
	for st.last.Number < rev {
		if _, err := st.Next(ctx, 0); err != nil {
			return Revision{}, err
		}
	}
	if st.last.Number > rev {
		return Revision{}, fmt.Errorf("%w: it went back from revision %d to %d", ErrDiverged, st.last.Number, rev)
	}
	return *st.last, nil
}

// State describes a stream to a reader that has stored a revision.
type State struct {
	// Head is the source's newest known revision.
	Head mvcc.Revision
	// CurrentAt is the last time at which the source was seen to have nothing newer than the reader has now. It is
	// zero if there was none.
	CurrentAt time.Time
	// Verified says that the stream is connected to a source that continues the cursor.
	Verified bool
	// Problem is why the last connection failed, until another has been verified.
	Problem error
	// ReplacedFor is how long every endpoint has reported another cluster. It grows only when all have done so once
	// more, so an endpoint that hangs adds nothing. Problem may be just one endpoint's failure.
	ReplacedFor time.Duration
}

// State returns the state for a reader that has stored a revision. That must not fall between calls.
func (st *Stream) State(stored mvcc.Revision) State {
	st.mu.Lock()
	defer st.mu.Unlock()
	s := State{Head: st.received, Verified: st.verified, Problem: st.problem, ReplacedFor: st.foreign.last.Sub(st.foreign.first)}
	if n := len(st.samples); n > 0 {
		s.Head = max(s.Head, st.samples[n-1].head)
	}
	for len(st.samples) > 1 && st.samples[1].head <= stored {
		st.samples = st.samples[1:]
	}
	if len(st.samples) > 0 && st.samples[0].head <= stored {
		s.CurrentAt = st.samples[0].at
	}
	return s
}

func (st *Stream) update(change func()) {
	st.mu.Lock()
	defer st.mu.Unlock()
	change()
}

// run returns the error that ends the stream.
func (st *Stream) run(ctx context.Context, cursor Cursor) error {
	for doublings := 0; ; {
		var spoolErr error
		before, unusable := cursor.Revision, false
		err := st.source.eachSupported(ctx, func(m *member) error {
			err := st.connect(ctx, m, &cursor)
			unusable = unusable || errors.Is(err, errUnusable)
			if errors.Is(err, spool.ErrDisk) {
				spoolErr = err
				return nil
			}
			st.update(func() {
				st.verified, st.problem = false, &MemberError{m.endpoint, err}
				if !errors.Is(err, ErrOtherCluster) {
					st.foreign = foreignRounds{}
				}
			})
			return err
		})
		if spoolErr != nil {
			return spoolErr
		}
		st.update(func() {
			st.problem = err
			if OnlyOtherClusters(err) {
				st.foreign.add(time.Now())
			} else {
				st.foreign = foreignRounds{}
			}
		})
		if IsFinal(err) {
			return err
		}
		if doublings = min(doublings+1, doublingsMax); !unusable || cursor.Revision > before {
			doublings = 0
		}
		if err := task.Sleep(ctx, reconnectAfter<<doublings); err != nil {
			return err
		}
	}
}

// connect reads from one member until that fails.
func (st *Stream) connect(ctx context.Context, m *member, cursor *Cursor) error {
	st.update(func() { st.heard = time.Now() })
	if err := st.sample(ctx, m); err != nil {
		return err
	}
	etcd, err := m.isEtcd(ctx)
	if err == nil {
		err = m.checkNotRaised(ctx, cursor.Revision, st.newestHead())
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var sampler sync.WaitGroup
	defer sampler.Wait()
	defer cancel(nil)
	sampler.Go(func() {
		for task.Sleep(ctx, headEvery) == nil {
			began := time.Now()
			if err := st.sample(ctx, m); err != nil && (status.Code(err) != codes.DeadlineExceeded || !st.busy(ctx, m, began)) {
				cancel(err)
			}
		}
	})
	for err = errLagging; errors.Is(err, errLagging); {
		r := &round{st: st, m: m, etcd: etcd, from: *cursor, next: cursor.Revision + 1}
		if err = r.run(ctx); r.last != nil {
			*cursor = r.last.Cursor()
		}
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// busy reports whether a member keeps its watch although a read has timed out. Reads wait for a large deletion, and a
// new watch would lose it to a compaction.
func (st *Stream) busy(ctx context.Context, m *member, began time.Time) bool {
	var heard time.Time
	st.update(func() { heard = st.heard })
	return heard.After(began) || time.Since(heard) < stallAfter && m.hasLeader(ctx)
}

// round reads from a cursor, whose revision it reads again and compares (H2).
type round struct {
	st   *Stream
	m    *member
	etcd bool
	from Cursor

	verified bool
	next     mvcc.Revision
	last     *Revision
}

// deliver passes revisions on to the reader. The first is the cursor's.
func (r *round) deliver(ctx context.Context, list []Revision) error {
	st := r.st
	if !r.verified && len(list) > 0 {
		if err := verify(ctx, r.m, r.from, list); err != nil {
			return err
		}
		list, r.verified = list[1:], true
		st.source.current.Store(int64(slices.Index(st.source.members, r.m)))
	}
	now := time.Now()
	for i := range list {
		if want := r.next + mvcc.Revision(i); list[i].Number != want {
			return fmt.Errorf("%w revision %d instead of %d", errUnusable, list[i].Number, want)
		}
		list[i].Seen = now
	}
	st.update(func() { st.waiting = true })
	err := enqueue(ctx, st.spool, list)
	if err == nil && len(list) > 0 {
		r.last, r.next = &list[len(list)-1], r.next+mvcc.Revision(len(list))
	}
	st.update(func() {
		if st.waiting, st.heard, st.received = false, time.Now(), r.next-1; r.verified {
			st.verified, st.problem = true, nil
			st.foreign = foreignRounds{}
		}
	})
	return err
}

// verify compares the first revision of a watch with the cursor.
func verify(ctx context.Context, m *member, cursor Cursor, list []Revision) error {
	if list[0].Cursor().Matches(cursor) {
		return nil
	}
	have, err := m.cursorAt(ctx, &list[0])
	switch {
	case err != nil || have.Matches(cursor):
		return err
	case len(list) == 1 && len(list[0].Versions) == 0: // only a progress notification says so, which may be premature
		return fmt.Errorf("%w no events for revision %d", errUnusable, cursor.Revision)
	}
	return fmt.Errorf("%w: revision %d has other changes than before", ErrDiverged, cursor.Revision)
}

// sample reads the source's revision.
func (st *Stream) sample(ctx context.Context, m *member) error {
	var before mvcc.Revision
	st.update(func() { before = st.received })
	began := time.Now()
	head, err := m.head(ctx)
	if err != nil {
		return err
	}
	if head < before {
		return fmt.Errorf("%w: it went back from revision %d to %d", ErrDiverged, before, head)
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.head = head; st.verified && head <= st.received {
		st.heard = time.Now()
	} else if !st.waiting && time.Since(st.heard) > stallAfter {
		return fmt.Errorf("%w nothing for %v", errUnusable, stallAfter)
	}
	if !st.verified {
		return nil
	}
	if n := len(st.samples); n > 0 && st.samples[n-1].head >= head {
		st.samples[n-1].at = began
		return nil
	}
	if len(st.samples) == samplesMax {
		for i := range samplesMax / 2 {
			st.samples[i] = st.samples[2*i]
		}
		st.samples = st.samples[:samplesMax/2]
	}
	st.samples = append(st.samples, sample{head, began})
	return nil
}
