package remote

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/watchsvc"
)

// silentNetwork counts every store as alive, but lets calls time out until it is healed.
type silentNetwork struct {
	*cluster
	began  time.Time
	healed atomic.Bool
}

func (n *silentNetwork) Now() time.Duration { return time.Since(n.began) }

func (n *silentNetwork) Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (n *silentNetwork) Call(ctx context.Context, to raftid.StoreID, method uint8, payload []byte, timeout, _ time.Duration) ([]byte, error) {
	if n.healed.Load() {
		return n.stores[to-1].service.Server.ServeRead(ctx, method, payload)
	}
	_ = n.Sleep(ctx, timeout) // the call fails either way
	return nil, context.DeadlineExceeded
}

type idleSource struct{}

func (idleSource) CompleteThrough() mvcc.Revision { return 2 }
func (idleSource) Floor() mvcc.Revision           { return 0 }
func (idleSource) Collected() mvcc.Revision       { return 0 }
func (idleSource) TrackIdle() (uint64, bool)      { return 0, false }
func (idleSource) Remote() bool                   { return false }
func (idleSource) Awaited()                       {}
func (idleSource) AwaitedThrough(mvcc.Revision)   {}
func (idleSource) FilterRevoked()                 {}
func (idleSource) Led() bool                      { return true }
func (idleSource) Watched(bool)                   {}

// watchSilent returns a stream that watches keys from revision 2. That revision wrote "a", which only silent
// stores have. The feed is that of another region, from "b" on.
func watchSilent(t *testing.T, keys ...string) (*watchsvc.Stream, *watchsvc.Feed, *silentNetwork) {
	c := newCluster(Config{}, 0)
	c.put('a')
	for _, s := range c.stores {
		s.catchUp()
	}
	c.run(time.Second)
	n, service := &silentNetwork{cluster: c, began: time.Now()}, c.stores[2].service
	service.cfg.Network, service.cfg.Clock = n, n
	hub := watchsvc.NewHub(watchsvc.Options{History: service.History})
	t.Cleanup(hub.Close)
	hub.Attach(mvcc.Span{End: []byte("b")}, 2, idleSource{})
	feed := hub.Attach(mvcc.Span{Start: []byte("b")}, 2, idleSource{})
	s := hub.NewStream()
	t.Cleanup(s.Close)
	for i, key := range keys {
		if err := s.Watch(t.Context(), watchsvc.Request{Span: mvcc.Key([]byte(key)), Start: mvcc.Revision(2 + i)}); err != nil {
			t.Fatal(err)
		}
	}
	return s, feed, n
}

func nextKey(ctx context.Context, s *watchsvc.Stream) (string, error) {
	for {
		switch r, ok, err := s.Next(ctx); {
		case err != nil:
			return "", err
		case len(r.Events) > 0:
			return string(r.Events[0].Kv.Key), nil
		case !ok:
			<-s.Ready()
		}
	}
}

func TestSilentReplicasDelayOnlyTheirWatchers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, feed, n := watchSilent(t, "a", "b")
		got := make(chan string, 1000)
		go func() {
			defer close(got)
			for key := ""; key != "a"; got <- key {
				var err error
				if key, err = nextKey(t.Context(), s); err != nil {
					t.Error(err)
					return
				}
			}
		}()
		var held time.Duration
		for rev := mvcc.Revision(3); rev < 600; rev++ {
			synctest.Wait()
			began := time.Now()
			feed.Events([]mvcc.Version{{Key: []byte("b"), Mod: rev, Version: 1}}, rev)
			if key := <-got; key != "b" {
				t.Fatalf("got %q after %v, want b", key, time.Since(began))
			}
			held += time.Since(began)
			time.Sleep(100 * time.Millisecond)
		}
		if held > readTimeout {
			t.Errorf("the other watcher was held for %v in all, want at most one call", held)
		}
		n.healed.Store(true)
		if key := <-got; key != "a" {
			t.Errorf("got %q, want a", key)
		}
	})
}

func TestSilentReplicasEndAStreamWithoutOtherRegions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, _ := watchSilent(t, "a")
		if key, err := nextKey(t.Context(), s); err == nil {
			t.Errorf("got %q, want an error", key)
		}
	})
}
