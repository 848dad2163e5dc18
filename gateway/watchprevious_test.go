package gateway_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/gateway"
	"braid/mvcc"
	"braid/watchsvc"
)

// cutOffHistory cannot look up the key "a" until healed is closed.
type cutOffHistory struct {
	bulkHistory
	healed chan struct{}
}

func (h cutOffHistory) await(ctx context.Context) error {
	select {
	case <-h.healed:
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (h cutOffHistory) GetAll(ctx context.Context, lookups []watchsvc.Lookup) error {
	for i := range lookups {
		l := &lookups[i]
		select {
		case <-h.healed:
		default:
			if string(l.Key) == "a" && watchsvc.IsBrief(ctx) {
				return &watchsvc.UnreachableError{Err: errors.New("unreachable"), Probe: h.await}
			} else if string(l.Key) == "a" {
				return errors.New("no replica is reachable")
			}
		}
		l.Version, l.Found = mvcc.Version{Key: l.Key, Mod: l.At, Create: 1, Version: 1}, true
	}
	return nil
}

func TestUnreachablePreviousValuesDelayOnlyTheirWatchers(t *testing.T) {
	history := cutOffHistory{healed: make(chan struct{})}
	hub := watchsvc.NewHub(watchsvc.Options{History: history, Current: history.CompleteThrough})
	t.Cleanup(hub.Close)
	feeds := map[string]*watchsvc.Feed{
		"a": hub.Attach(mvcc.Span{End: []byte("b")}, 133, history),
		"b": hub.Attach(mvcc.Span{Start: []byte("b")}, 133, history),
	}
	f := startTight(t, func(c *gateway.Config) { c.Watches = hub })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	stream, err := pb.NewWatchClient(f.conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for key := range feeds {
		create := &pb.WatchCreateRequest{Key: []byte(key), PrevKv: true}
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
			t.Fatal(err)
		}
		if resp, err := stream.Recv(); !resp.GetCreated() {
			t.Fatalf("got %v, %v; want a created watcher", resp, err)
		}
	}
	put := func(key string, revs ...int64) {
		var events []mvcc.Version
		for _, rev := range revs {
			events = append(events, mvcc.Version{Key: []byte(key), Mod: mvcc.Revision(rev), Create: 1, Version: 2})
		}
		feeds[key].Events(events, events[len(events)-1].Mod)
	}
	expect := func(want ...int64) {
		t.Helper()
		var got []int64
		for len(got) < len(want) {
			resp, err := stream.Recv()
			if err != nil {
				t.Fatalf("waiting for revisions %d: %v", want, err)
			}
			for _, e := range resp.Events {
				if got = append(got, e.Kv.ModRevision); e.PrevKv == nil {
					t.Errorf("%v has no previous value", e)
				}
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got revisions %d, want %d", got, want)
		}
	}
	put("a", 134, 135, 136)
	put("b", 137)
	expect(137)
	put("a", 138)
	put("b", 139)
	expect(139)
	close(history.healed)
	expect(134, 135, 136, 138)
	put("a", 140)
	expect(140)
}

// prefetchedHistory has previous values only for a prefetch. Each equals its key.
type prefetchedHistory struct{ bulkHistory }

func (prefetchedHistory) GetAll(context.Context, []watchsvc.Lookup) error {
	return errors.New("the value was not prefetched")
}

func (prefetchedHistory) GetLocal(l *watchsvc.Lookup) bool {
	l.Version, l.Found = mvcc.Version{Key: l.Key, Value: l.Key, Mod: l.At, Create: 1, Version: 1}, true
	return true
}

func TestWatchSendsPrefetchedValues(t *testing.T) {
	var history prefetchedHistory
	hub := watchsvc.NewHub(watchsvc.Options{History: history, Current: history.CompleteThrough, Prefetchers: 4})
	t.Cleanup(hub.Close)
	feed := hub.Attach(mvcc.Span{}, 133, history)
	f := start(t, func(c *gateway.Config) { c.Watches = hub })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	stream, err := pb.NewWatchClient(f.conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	create := &pb.WatchCreateRequest{RangeEnd: []byte{0}, PrevKv: true}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		t.Fatal(err)
	}
	if resp, err := stream.Recv(); !resp.GetCreated() {
		t.Fatalf("got %v, %v; want a created watcher", resp, err)
	}
	events := make([]mvcc.Version, 100)
	for i := range events {
		events[i] = mvcc.Version{Key: []byte{byte(i + 1)}, Mod: 134, Sub: int64(i), Create: 1, Version: 2}
	}
	events[7].Create, events[7].Version = 134, 1
	feed.Events(events, 134)
	resp, err := stream.Recv()
	if len(resp.GetEvents()) != len(events) {
		t.Fatalf("got %v, %v", resp, err)
	}
	for i, e := range resp.Events {
		if created := i == 7; created != (e.PrevKv == nil) || !created && !slices.Equal(e.PrevKv.Value, events[i].Key) {
			t.Errorf("event %d is %v", i, e)
		}
	}
}
