package watchsvc

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
)

// holdLab is a hub over one region, whose GC threshold and clock the test sets.
type holdLab struct {
	*lab
	*storeRegion
	collected, elapsed atomic.Int64
	stream             *Stream
}

func (l *holdLab) Collected() mvcc.Revision { return mvcc.Revision(l.collected.Load()) }

const heldKeys = 40

// newHoldLab has a current watcher, behind which revisions 2 to 41 have put keys, 42 has deleted them without passing
// the window, and 43 is a put and the compaction revision.
func newHoldLab(t *testing.T, fragment bool) *holdLab {
	l := &holdLab{lab: &lab{t: t, s: &store{floor: -1, current: 1}}}
	o := tiny
	o.History, o.Now = l.lab.s, func() time.Time { return time.Unix(0, l.elapsed.Load()) }
	l.hub, l.storeRegion = New(o), &storeRegion{s: l.lab.s, through: 1}
	l.feed, l.regions = l.hub.Attach(mvcc.Span{}, 1, l), []*storeRegion{l.storeRegion}
	var deletions []mvcc.Version
	for i := range heldKeys {
		l.put(0, fmt.Sprint("k", i), false)
		deletions = append(deletions, mvcc.Version{Key: fmt.Append(nil, "k", i), Mod: 42, Sub: int64(i)})
	}
	l.stream = l.hub.NewStream()
	t.Cleanup(l.stream.Close)
	if err := l.stream.Watch(t.Context(), Request{Fragment: fragment, PrevKV: true}); err != nil {
		t.Fatal(err)
	}
	l.take(l.stream)
	l.expectOldest(41) // the deletion has not arrived yet
	l.lab.s.events, l.lab.s.current = append(l.lab.s.events, deletions...), 42
	l.feed.Reset(42)
	l.lab.s.floor = l.put(0, "last", false)
	l.hub.Turn()
	l.expectOldest(41)
	return l
}

func (l *holdLab) expectOldest(want mvcc.Revision) {
	l.t.Helper()
	if got := l.hub.Oldest(); got != want {
		l.t.Fatalf("the oldest needed revision is %d, want %d", got, want)
	}
}

func TestCurrentWatcherOutlastsCompaction(t *testing.T) {
	for _, fragment := range []bool{false, true} {
		l, deleted := newHoldLab(t, fragment), 0
		r := l.take(l.stream)
		send := func(events []*mvccpb.Event, _ bool) error {
			l.elapsed.Add(int64(stallAfter / 2)) // slow, but it reads
			l.expectOldest(41)
			r.Events = events
			for i := range events {
				lookup, _ := r.TakeLookup(i)
				lookups := []Lookup{lookup}
				if err := l.hub.Lookup(t.Context(), lookups); err != nil || !lookups[0].Found {
					t.Fatalf("no previous value of %s: %v", lookup.Key, err)
				}
				deleted++
			}
			return nil
		}
		var err error
		if fragment {
			err = r.Unread.Read(t.Context(), send)
		} else {
			err = send(r.Events, true)
		}
		if err != nil || deleted != heldKeys {
			t.Fatalf("%d deletions: %v", deleted, err)
		}
		if l.take(l.stream).Events[0].Kv.ModRevision != 43 {
			t.Fatal("the put is missing")
		}
		if r, ok, err := l.stream.Next(t.Context()); ok || err != nil {
			t.Fatalf("%+v, %v", r, err)
		}
		l.expectOldest(43)
	}
}

func TestHoldEnds(t *testing.T) {
	for name, end := range map[string]func(*holdLab){
		"stalled":   func(l *holdLab) { l.elapsed.Add(int64(stallAfter)); l.expectOldest(43) },
		"collected": func(l *holdLab) { l.collected.Store(43) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newHoldLab(t, false)
			end(l)
			if r := l.take(l.stream); !r.Canceled || r.Compacted != 43 {
				t.Fatalf("%+v", r)
			}
			l.expectOldest(0)

			l = newHoldLab(t, true)
			r := l.take(l.stream)
			end(l)
			err := r.Unread.Read(t.Context(), func(_ []*mvccpb.Event, last bool) error {
				if last {
					t.Error("the revision was completed")
				}
				return nil
			})
			if !errors.Is(err, ErrCompactedMidway) {
				t.Fatal(err)
			}
		})
	}
}

func TestWatcherFromThePastIsNotHeld(t *testing.T) {
	l := newHoldLab(t, false)
	s := l.hub.NewStream()
	defer s.Close()
	l.watch(s, 42, mvcc.Span{})
	if r := l.take(s); !r.Canceled || r.Compacted != 43 {
		t.Fatalf("%+v", r)
	}
}

func TestOnlyLargeResponsesExcuseAFullQueue(t *testing.T) {
	for keyBytes, held := range map[int]bool{1: false, tiny.ScanBytes: true} {
		l := newHoldLab(t, false)
		l.stream.Close()
		s := l.hub.NewStream()
		l.watch(s, 0, mvcc.Span{})
		l.put(0, strings.Repeat("k", keyBytes), false)
		for range tiny.QueueMax + 1 {
			l.hub.Turn()
			l.lab.s.floor = l.put(0, "k", false)
		}
		l.hub.Turn()
		r := l.take(s)
		for !r.Canceled && r.Events[len(r.Events)-1].Kv.ModRevision < int64(l.lab.s.floor) {
			r = l.take(s)
		}
		if s.Close(); r.Canceled == held {
			t.Errorf("after a key of %d bytes: %+v", keyBytes, r)
		}
	}
}

// A store without a replica may acknowledge a compaction before it knows of that revision.
func TestWatchBelowAcknowledgedCompactionIsNotHeld(t *testing.T) {
	l := newHoldLab(t, false)
	l.hub.Compacted(60)
	s := l.hub.NewStream()
	defer s.Close()
	if err := s.Watch(t.Context(), Request{Start: 50}); err != nil {
		t.Fatal(err)
	}
	if r := l.take(s); !r.Created {
		t.Fatalf("%+v", r)
	}
	if r, ok, err := s.Next(t.Context()); !ok || err != nil || !r.Canceled || r.Compacted != 60 {
		t.Fatalf("%+v, %v, %v", r, ok, err)
	}
}
