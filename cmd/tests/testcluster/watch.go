//go:build linux

package testcluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

// Span is a range of keys in etcd's notation.
type Span struct{ Start, End string }

// AllKeys is the whole key space.
var AllKeys = Span{"\x00", "\x00"}

// Contains reports whether a key lies in the span.
func (s Span) Contains(key string) bool {
	return key >= s.Start && (s.End == AllKeys.End || key < s.End)
}

func (s Span) String() string { return fmt.Sprintf("[%q, %q)", s.Start, s.End) }

// Event is a version of a key. A deletion has version 0.
type Event struct {
	Key, Value   string
	Rev, Version int64
}

func eventOf(kv *mvccpb.KeyValue) Event {
	return Event{string(kv.Key), string(kv.Value), kv.ModRevision, kv.Version}
}

func (e Event) String() string {
	return fmt.Sprintf("%q=%q@%d (version %d)", e.Key, e.Value, e.Rev, e.Version)
}

// Watcher records the events of a span.
type Watcher struct {
	Span   Span
	c      *Cluster
	on     string
	ctx    context.Context
	cancel context.CancelFunc

	mu        sync.Mutex
	events    []Event
	ended     error
	compacted int64
}

func (w *Watcher) String() string { return fmt.Sprintf("the watch of %s on %s", w.Span, w.on) }

func (c *Cluster) newWatcher(on string, span Span) *Watcher {
	w := &Watcher{Span: span, c: c, on: on}
	w.ctx, w.cancel = context.WithCancel(c.T.Context())
	return w
}

// Watch returns once a watch on a node is created. It never starts another.
func (c *Cluster) Watch(n *proc.Node, span Span, from int64) *Watcher {
	c.T.Helper()
	w := c.newWatcher(n.Name, span)
	responses := c.Client(n).Watch(w.ctx, span.Start, clientv3.WithRange(span.End), clientv3.WithRev(from), clientv3.WithCreatedNotify())
	if resp := <-responses; !resp.Created {
		c.T.Fatalf("%s was not created: %v", w, resp.Err())
	}
	go func() {
		for resp := range responses {
			w.record(resp, resp.Err())
		}
	}()
	return w
}

// Follow watches all keys, and watches again after any end but a compaction. etcd's client resumes a watch by itself,
// except when its token has become invalid.
func (c *Cluster) Follow(on string, client *clientv3.Client, from int64) *Watcher {
	w := c.newWatcher(on, AllKeys)
	go func() {
		for proc.Wait(w.ctx, 100*time.Millisecond) == nil {
			for resp := range client.Watch(w.ctx, "", clientv3.WithPrefix(), clientv3.WithRev(from)) {
				if resp.CompactRevision != 0 {
					w.record(resp, resp.Err())
					return
				}
				if w.record(resp, nil); len(resp.Events) > 0 {
					from = resp.Events[len(resp.Events)-1].Kv.ModRevision + 1
				}
			}
		}
	}()
	return w
}

func (w *Watcher) record(resp clientv3.WatchResponse, ended error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range resp.Events {
		w.events = append(w.events, eventOf(e.Kv))
	}
	w.ended, w.compacted = ended, resp.CompactRevision
}

// Stop ends the watch. It need not deliver any further event.
func (w *Watcher) Stop() { w.cancel() }

func (w *Watcher) await(rev int64) (events []Event, compacted int64, ended error) {
	w.c.T.Helper()
	w.c.Bounds.Eventually(w.c.T, w.String(), func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		events, compacted, ended = slices.Clip(w.events), w.compacted, w.ended
		if ended == nil && w.ctx.Err() == nil && (len(events) == 0 || events[len(events)-1].Rev < rev) {
			return fmt.Errorf("it has %d events, and none at revision %d", len(events), rev)
		}
		return nil
	})
	return events, compacted, ended
}

// Await returns the events once one has reached a revision, or at once after Stop. The watch must not have failed.
func (w *Watcher) Await(rev int64) []Event {
	w.c.T.Helper()
	events, _, ended := w.await(rev)
	if ended != nil {
		w.c.T.Fatalf("%s ended after %d events: %v", w, len(events), ended)
	}
	return events
}

// CheckEvents checks that the watch delivers exactly these events, or the first of them if it was stopped.
func (w *Watcher) CheckEvents(want []Event) {
	w.c.T.Helper()
	if err := checkPrefix(w.Await(want[len(want)-1].Rev), want); err != nil {
		w.c.T.Errorf("%s: %v", w, err)
	}
}

func checkPrefix(got, want []Event) error {
	for i, e := range got {
		if i == len(want) || e != want[i] {
			return fmt.Errorf("event %d is %v, want %v", i, e, want[i:min(i+1, len(want))])
		}
	}
	return nil
}

// CheckCompacted checks that the watch is cancelled as compacted at a revision, before it delivers that revision.
func (w *Watcher) CheckCompacted(rev int64) {
	w.c.T.Helper()
	if got, compacted, ended := w.await(rev); compacted != rev || len(got) > 0 && got[len(got)-1].Rev >= rev {
		w.c.T.Errorf("%s: want it compacted at revision %d, got %d (%v) after the events %v", w, rev, compacted, ended, got[max(0, len(got)-3):])
	}
}
