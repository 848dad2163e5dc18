package watchsvc

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"braid/mvcc"
)

// partialHistory cannot reach the history of "a" until it is healed.
type partialHistory struct {
	*store
	healed *atomic.Bool
}

func (h partialHistory) Reachable(span mvcc.Span, _ mvcc.Revision) bool {
	return h.healed.Load() || !span.Contains([]byte("a"))
}

func (h partialHistory) Events(ctx context.Context, from, to mvcc.Revision, spans []mvcc.Span, fn func(*mvcc.Version) error) error {
	if !h.Reachable(spans[0], to) {
		return errors.New("no replica is reachable")
	}
	return h.store.Events(ctx, from, to, spans, fn)
}

func TestUnreachableHistoryDelaysOnlyItsWatchers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t, Options{})
		history := partialHistory{l.s, new(atomic.Bool)}
		l.hub.o.History = history
		a, c := l.put(0, "a", false), l.put(2, "c", false) // unwatched, so only in history
		s := l.hub.NewStream()
		defer s.Close()
		for _, key := range []string{"a", "c"} {
			if err := s.Watch(t.Context(), Request{Span: mvcc.Key([]byte(key)), Start: 1}); err != nil {
				t.Fatal(err)
			}
		}
		expect := func(key string, rev mvcc.Revision) {
			t.Helper()
			r := l.take(s)
			for r.Created {
				r = l.take(s)
			}
			if len(r.Events) != 1 || string(r.Events[0].Kv.Key) != key || r.Events[0].Kv.ModRevision != int64(rev) {
				t.Fatalf("got %v, want %s at revision %d", r.Events, key, rev)
			}
		}
		expect("c", c)
		expect("c", l.put(2, "c", false))
		history.healed.Store(true)
		expect("a", a)
	})
}

// slowHistory answers every read but a brief one, like a replica behind a narrow link.
type slowHistory struct{ *store }

func (h slowHistory) Events(ctx context.Context, from, to mvcc.Revision, spans []mvcc.Span, fn func(*mvcc.Version) error) error {
	if IsBrief(ctx) {
		return errSlow
	}
	return h.store.Events(ctx, from, to, spans, fn)
}

var errSlow = &UnreachableError{Err: errors.New("timed out"), Probe: func(context.Context) error { return nil }}

func TestSlowReadIsNotParkedForever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t, Options{})
		l.hub.o.History = slowHistory{l.s}
		l.put(0, "a", false)
		s := l.hub.NewStream()
		defer s.Close()
		l.watch(s, 0, mvcc.Key([]byte("c")))
		l.watch(s, 1, mvcc.Key([]byte("a")))
		r := l.take(s)
		if len(r.Events) != 1 || !s.Postpone(&r, errSlow) {
			t.Fatalf("%v was not postponed", r.Events)
		}
		if r = l.take(s); len(r.Events) != 1 || s.Postpone(&r, errSlow) {
			t.Fatalf("%v was postponed again although the probe succeeded", r.Events)
		}
	})
}
