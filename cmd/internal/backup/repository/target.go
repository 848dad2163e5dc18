package repository

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"braid/mvcc"
)

// uncertaintyMax is how much older than a target time the restored state may be.
const uncertaintyMax = 5 * time.Second

var (
	// ErrNoPoint reports a target that the repository does not cover.
	ErrNoPoint = errors.New("no such restore point")
	// ErrAmbiguous reports a target that names several states.
	ErrAmbiguous = errors.New("the target is ambiguous")

	errNoFull = fmt.Errorf("%w: the first full backup is not complete yet", ErrNoPoint)
)

// Target says what to restore. At most one of Revision, Time and Position is set; none means the newest state.
type Target struct {
	// Revision is the state just before the next revision.
	Revision mvcc.Revision
	Time     time.Time
	Position Position
	// Timeline, if set, limits the choice.
	Timeline int
	// Full, if set, is the revision of the full backup to start from.
	Full mvcc.Revision
}

// Point is a state that can be restored.
type Point struct {
	Timeline int
	Position Position
	Revision mvcc.Revision
	// Time is when the last change of that state was seen.
	Time time.Time
	Full Full

	log Position
}

// Resolve finds the only point that a target names (J7).
func (r *Reader) Resolve(ctx context.Context, t Target) (Point, error) {
	logs := r.Restorable()
	if len(logs) == 0 {
		return Point{}, errNoFull
	}
	if t.Timeline != 0 {
		if logs = slices.DeleteFunc(logs, func(l Log) bool { return l.Timeline != t.Timeline }); len(logs) == 0 {
			return Point{}, fmt.Errorf("%w: nothing of timeline %d can be restored", ErrNoPoint, t.Timeline)
		}
	}
	if t.Revision == 0 && t.Time.IsZero() && t.Position == 0 {
		if err := r.checkNewest(t.Timeline); err != nil {
			return Point{}, err
		}
		t.Position = logs[len(logs)-1].Tip.Position
	}
	var points []Point
	var refusal error
	for _, l := range logs {
		found, err := r.candidates(ctx, &l, t)
		if errors.Is(err, ErrNoPoint) {
			refusal = err
		} else if err != nil {
			return Point{}, err
		}
		for _, p := range found {
			if p.Full, err = l.base(p, t.Full); err == nil {
				points = append(points, p)
			} else if t.Full != 0 {
				refusal = err
			}
		}
	}
	switch {
	case len(points) > 1:
		return Point{}, ambiguous(points)
	case len(points) == 1:
		return points[0], nil
	case refusal != nil:
		return Point{}, refusal
	}
	return Point{}, uncovered(logs, t)
}

// checkNewest refuses to pass off an older log as the newest state.
func (r *Reader) checkNewest(timeline int) error {
	for _, l := range slices.Backward(r.Logs) {
		switch {
		case timeline != 0 && l.Timeline != timeline:
		case len(l.Fulls) > 0:
			return nil
		default:
			return fmt.Errorf("%w: the newest revision, %d on timeline %d, has no complete full backup; name an older target",
				ErrNoPoint, l.Tip.Cursor.Revision, l.Timeline)
		}
	}
	return nil
}

// candidates returns a log's states that match a target. With ErrNoPoint, it also explains one that does not.
func (r *Reader) candidates(ctx context.Context, l *Log, t Target) (points []Point, refusal error) {
	tip := Point{Timeline: l.Timeline, Position: l.Tip.Position, Revision: l.Tip.Cursor.Revision, Time: l.Tip.Time, log: l.Start}
	// A state is found by the entry that ends it.
	var want func(Span) bool
	var ends func(*Record) bool
	var atTip bool
	switch at := t.Time.UnixNano(); {
	case t.Revision != 0:
		atTip = t.Revision == tip.Revision
		want = func(s Span) bool { return s.Revision > t.Revision && t.Revision >= l.Fulls[0].Revision }
		ends = func(e *Record) bool { return e.Revision == t.Revision+1 }
	case t.Position != 0:
		atTip = t.Position == tip.Position
		want = func(s Span) bool { return s.First <= t.Position+1 && t.Position < s.Last }
		ends = func(e *Record) bool { return e.Position == t.Position+1 }
	case !time.Unix(0, at).Equal(t.Time): // centuries away
		return nil, nil
	default:
		atTip = !t.Time.Before(tip.Time) && !t.Time.After(l.Through())
		want = func(s Span) bool { return s.Earliest <= at && at < s.Latest }
		ends = func(e *Record) bool { return e.Previous <= at && at < e.Time }
	}
	for e, err := range r.scan(ctx, l.Start, tip.Position, want) {
		if err != nil {
			return nil, err
		}
		if !e.Kind.beginsEntry() || !ends(e) {
			continue
		}
		p := Point{Timeline: l.Timeline, Position: e.Position - 1, Revision: e.revisionBefore(), Time: time.Unix(0, e.Previous), log: l.Start}
		if t.Time.IsZero() {
			return []Point{p}, nil
		}
		if after := time.Unix(0, e.After); t.Time.Sub(after) > uncertaintyMax {
			refusal = fmt.Errorf("%w: the backup was behind or stopped, or its clock jumped, so the source's revision at %s is unknown; it was at most %d at %s; name a revision",
				ErrNoPoint, FormatTime(t.Time), p.Revision, FormatTime(after))
			continue
		}
		points = append(points, p)
	}
	if atTip {
		points = append(points, tip)
	}
	return points, refusal
}

// base chooses the newest full backup that was complete at a point, so the choice stays while the repository grows.
// Failing that, it takes the oldest that was running.
func (l *Log) base(p Point, revision mvcc.Revision) (Full, error) {
	usable := slices.DeleteFunc(slices.Clone(l.Fulls), func(f Full) bool {
		return f.Revision > p.Revision || f.Began > p.Position || revision != 0 && f.Revision != revision
	})
	for i, f := range slices.Backward(usable) {
		if f.Added <= p.Position || i == 0 {
			return f, nil
		}
	}
	return Full{}, fmt.Errorf("%w: no full backup of revision %d precedes the target without a hole", ErrNoPoint, revision)
}

// FormatTime prints a time as a target accepts it.
func FormatTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

func ambiguous(points []Point) error {
	const shownMax = 8
	var names []string
	for _, p := range points[:min(len(points), shownMax)] {
		names = append(names, fmt.Sprintf("revision %d on timeline %d (position %d, seen %s)", p.Revision, p.Timeline, p.Position, FormatTime(p.Time)))
	}
	cause := "the backup's clock went back"
	if points[0].Timeline != points[len(points)-1].Timeline {
		cause = "several timelines have it"
	}
	return fmt.Errorf("%w, because %s: it is %s", ErrAmbiguous, cause, strings.Join(names, ", or "))
}

// uncovered explains where a target lies among restorable logs.
func uncovered(logs []Log, t Target) error {
	var target string
	var after, before func(*Log) bool
	switch {
	case t.Revision != 0:
		target = fmt.Sprintf("revision %d", t.Revision)
		after = func(l *Log) bool { return t.Revision > l.Tip.Cursor.Revision }
		before = func(l *Log) bool { return t.Revision < l.Fulls[0].Revision }
	case t.Position != 0:
		return fmt.Errorf("%w: position %d cannot be restored", ErrNoPoint, t.Position)
	default:
		target = FormatTime(t.Time)
		after = func(l *Log) bool { return t.Time.After(l.Through()) }
		before = func(l *Log) bool { return t.Time.Before(l.Fulls[0].Time) }
	}
	end := func(l *Log) string {
		return fmt.Sprintf("revision %d (%s)", l.Tip.Cursor.Revision, FormatTime(l.Through()))
	}
	start := func(l *Log) string {
		return fmt.Sprintf("revision %d (%s)", l.Fulls[0].Revision, FormatTime(l.Fulls[0].Time))
	}
	for i := 1; i < len(logs); i++ {
		if a, b := &logs[i-1], &logs[i]; a.Timeline == b.Timeline && after(a) && before(b) {
			return fmt.Errorf("%w: %s is in the hole between %s and %s, where the source compacted revisions before they were read",
				ErrNoPoint, target, end(a), start(b))
		}
	}
	switch first, last := &logs[0], &logs[len(logs)-1]; {
	case after(last):
		return fmt.Errorf("%w: %s is after the end of timeline %d, %s", ErrNoPoint, target, last.Timeline, end(last))
	case before(first):
		return fmt.Errorf("%w: %s is before the oldest full backup, %s", ErrNoPoint, target, start(first))
	}
	return fmt.Errorf("%w: no timeline has %s", ErrNoPoint, target)
}
