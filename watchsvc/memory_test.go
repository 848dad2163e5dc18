package watchsvc

import (
	"testing"

	"braid/mvcc"
)

func TestQueuesShareOneLimit(t *testing.T) {
	const total, streams = 1 << 20, 10
	h := New(Options{TotalQueueBytes: total})
	var all []*Stream
	for range streams {
		s := h.NewStream()
		for s.push(Response{bytes: 16 << 10}) {
		}
		if all = append(all, s); s.bytes < pressedBytes {
			t.Errorf("a stream got only %d bytes", s.bytes)
		}
	}
	if got := h.queued.Load(); got < total || got > total+streams*pressedBytes {
		t.Errorf("%d bytes are queued", got)
	}
	for _, s := range all {
		s.pop()
		s.Close()
	}
	if got := h.queued.Load(); got != 0 {
		t.Errorf("%d bytes are left", got)
	}
}

func TestDroppedOnceNoWatcherIsLeft(t *testing.T) {
	l := newLab(t, Options{})
	s := l.hub.NewStream()
	defer s.Close()
	if s.Dropped() {
		t.Error("a new stream counts as dropped")
	}
	other := l.watch(s, 0, mvcc.Span{}).ID
	if err := s.WatchCompacted(t.Context(), Request{Start: 1}); err != nil {
		t.Fatal(err)
	}
	if s.Dropped() {
		t.Error("a stream with a watcher counts as dropped")
	}
	if err := s.Cancel(t.Context(), other); err != nil {
		t.Fatal(err)
	}
	if !s.Dropped() {
		t.Error("a stream whose only watcher began at an incomplete revision does not count as dropped")
	}
}

func TestDropSendsNothingBeyondTheGap(t *testing.T) {
	l := newLab(t, Options{BatchBytes: 1})
	first := l.put(0, "a", false)
	l.put(0, "a", false)
	s := l.hub.NewStream()
	defer s.Close()
	l.watch(s, first, mvcc.Span{})
	r := l.take(s)
	s.Drop(&r)
	if r = l.take(s); !r.Canceled || r.Compacted != first+1 || l.hub.queued.Load() != 0 {
		t.Errorf("got %+v", r)
	}
}
