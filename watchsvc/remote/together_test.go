package remote

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc"
)

// resumption is one stream at a store without replicas. Each of its watchers has a key of its own, and one more key
// lies between any two of them.
type resumption struct {
	*cluster
	t      *testing.T
	stream *watchsvc.Stream
	got    map[int64][]mvcc.Revision // by watcher
	ended  map[int64]bool
}

const resumedKeys = 120

func resumedKey(watcher int64) byte { return byte(2 * watcher) }

// newResumption returns a cluster with a region for so many watchers each, whose history is in no window.
func newResumption(t *testing.T, perRegion int64) *resumption {
	c := newClusterOf(3, Config{}, watchsvc.Options{})
	r := c.put()
	for id := 1 + perRegion; id <= resumedKeys; id += perRegion {
		last := len(r.regions) - 1
		left, right := r.regions[last].Split([]byte{resumedKey(id)}, pdpb.RegionID(id), 1, 1)
		r.regions = append(r.regions[:last], left, right)
	}
	regions := r.regions
	for i := range 3 * 2 * resumedKeys {
		c.put(byte(2 + i*7%(2*resumedKeys)))
	}
	for _, s := range c.stores {
		s.directory = c.Current()
		s.service.DirectoryChanged()
	}
	for _, other := range c.stores[:2] {
		other.remove(other.replicas[0])
		for _, d := range regions {
			other.install(d, c.Current())
		}
	}
	c.run(time.Second)
	return &resumption{c, t, c.stores[2].hub.NewStream(), map[int64][]mvcc.Revision{}, map[int64]bool{}}
}

func (r *resumption) watch(id int64, key byte, start mvcc.Revision) {
	if err := r.stream.Watch(r.t.Context(), watchsvc.Request{ID: id, Span: mvcc.Key([]byte{key}), Start: start}); err != nil {
		r.t.Fatal(err)
	}
}

// subscribe has another stream watch all keys, so that later watchers are behind as soon as they are created.
func (r *resumption) subscribe() {
	r.stores[2].watch(mvcc.Span{}, 2)
	r.run(time.Second)
}

// resume creates watchers as clientv3 does, each once the previous one has been answered.
func (r *resumption) resume(watchers int64) {
	for id := int64(1); id <= watchers; id++ {
		r.watch(id, resumedKey(id), 2)
		r.drain()
		if id%10 == 0 {
			r.pass(5 * time.Millisecond)
		}
	}
}

func (r *resumption) pass(d time.Duration) {
	for end := r.now + d; r.now < end; {
		r.run(5 * time.Millisecond)
		r.drain()
	}
}

func (r *resumption) drain() {
	for {
		resp, ok, err := r.stream.Next(r.t.Context())
		if err != nil {
			r.t.Fatal(err)
		}
		if !ok {
			return
		}
		r.take(&resp)
	}
}

func (r *resumption) take(resp *watchsvc.Response) {
	r.ended[resp.ID] = resp.Canceled
	for _, e := range resp.Events {
		r.got[resp.ID] = append(r.got[resp.ID], mvcc.Revision(e.Kv.ModRevision))
	}
}

func (r *resumption) expectAll(id int64) {
	r.t.Helper()
	var want []mvcc.Revision
	for _, v := range r.events(2, r.Current(), mvcc.Key([]byte{resumedKey(id)})) {
		want = append(want, v.Mod)
	}
	if len(want) == 0 || !slices.Equal(r.got[id], want) {
		r.t.Errorf("watcher %d got the revisions %v, want %v", id, r.got[id], want)
	}
}

func (r *resumption) historyCalls() int {
	return r.calls[rpcid.WatchHistory] + r.calls[rpcid.WatchHistoryBatch]
}

func TestResumedWatchersShareReads(t *testing.T) {
	for _, perRegion := range []int64{1, 10} {
		t.Run(fmt.Sprint(perRegion, " in a region"), func(t *testing.T) {
			r := newResumption(t, perRegion)
			r.resume(resumedKeys)
			r.pass(200 * time.Millisecond)
			r.put(resumedKey(1), resumedKey(resumedKeys))
			for _, s := range r.stores {
				s.catchUp()
			}
			r.pass(time.Second)
			for id := range int64(resumedKeys) {
				r.expectAll(id + 1)
			}
			// The first 32 do not wait for others.
			if calls := r.historyCalls(); calls > 32+4 {
				t.Errorf("%d watchers took %d reads", resumedKeys, calls)
			}
		})
	}
}

func TestFewResumedWatchersDoNotWait(t *testing.T) {
	const watchers = 30
	r := newResumption(t, 1)
	r.resume(watchers)
	r.pass(30 * time.Millisecond)
	for id := range int64(watchers) {
		r.expectAll(id + 1)
	}
}

func TestSharedReadFailsOnlyTheWatchersConcerned(t *testing.T) {
	const compacted = 100
	r := newResumption(t, 1)
	r.resume(resumedKeys)
	r.pass(30 * time.Millisecond) // the polls have not shown the compaction
	if len(r.got[compacted]) > 0 {
		t.Fatal("the watcher did not wait for others")
	}
	for _, s := range r.stores[:2] {
		s.replicas[compacted-1].Floor = r.Current()
	}
	r.pass(200 * time.Millisecond)
	for id := int64(1); id <= resumedKeys; id++ {
		if id != compacted {
			r.expectAll(id)
		}
	}
	if !r.ended[compacted] || len(r.got[compacted]) > 0 {
		t.Errorf("the compacted watcher got %v; canceled: %v", r.got[compacted], r.ended[compacted])
	}
}

// The cancellation of the watcher that is furthest behind must not move the start of a read past other groups' watchers.
func TestSharedReadAfterACompactedWatcher(t *testing.T) {
	const watchers, compacted, recent = 60, 1000, 1001
	r := newResumption(t, 1)
	r.subscribe()
	r.stores[2].hub.Compacted(2)
	r.watch(compacted, resumedKey(resumedKeys), 1)
	r.watch(recent, resumedKey(resumedKeys), r.Current()-10)
	for id := int64(1); id <= watchers; id++ {
		r.watch(id, resumedKey(id), 2)
	}
	r.pass(200 * time.Millisecond)
	for id := range int64(watchers) {
		r.expectAll(id + 1)
	}
	if !r.ended[compacted] {
		t.Error("the compacted watcher was not canceled")
	}
}

func TestWatchersThatAreAwaitedInTurnRarelyWait(t *testing.T) {
	for name, tc := range map[string]struct {
		cancel   bool // as clientv3's mutex does
		waitsMax int
	}{"canceled": {true, 0}, "kept": {false, 2}} {
		t.Run(name, func(t *testing.T) {
			r := newResumption(t, 1)
			r.subscribe()
			for id := range int64(40) {
				r.watch(1000+id, 0, 0)
			}
			waits := 0
			for id := int64(1); id <= resumedKeys; id++ {
				r.watch(id, resumedKey(id), 2)
				r.drain()
				if len(r.got[id]) == 0 {
					waits++
					r.pass(110 * time.Millisecond)
				}
				r.expectAll(id)
				if tc.cancel {
					if err := r.stream.Cancel(t.Context(), id); err != nil {
						t.Fatal(err)
					}
				}
			}
			if waits > tc.waitsMax {
				t.Errorf("%d of %d watchers waited for others", waits, resumedKeys)
			}
		})
	}
}

// Without the batch call, a shared read would take a call for each watcher, and hold up the stream for all of them.
func TestWatchersReadSeparatelyFromRelease08(t *testing.T) {
	r := newResumption(t, 1)
	r.subscribe()
	r.stores[2].service.cfg.Network = withoutBatches{r.cluster}
	for id := int64(1); id <= resumedKeys; id++ {
		r.watch(id, resumedKey(id), 2)
	}
	for len(r.got) == 0 {
		resp, ok, err := r.stream.Next(t.Context())
		if !ok {
			t.Fatalf("no watcher got events: %v", err)
		}
		r.take(&resp)
	}
	if calls := r.historyCalls(); calls > 16 { // the stream reads between every 16 of its responses
		t.Errorf("the first events came after %d reads", calls)
	}
	r.pass(200 * time.Millisecond)
	for id := range int64(resumedKeys) {
		r.expectAll(id + 1)
	}
	if calls := r.historyCalls(); calls > resumedKeys {
		t.Errorf("%d watchers took %d reads", resumedKeys, calls)
	}
}

func TestUnreachableRegionIsLeftOutOfSharedReads(t *testing.T) {
	const lost = 100
	r := newResumption(t, 1)
	r.subscribe()
	setPeers := func(peers ...pdpb.Peer) {
		r.put().regions[lost-1].Peers = peers
		r.stores[2].catchUp()
		r.run(5 * time.Millisecond)
	}
	setPeers()
	r.resume(resumedKeys)
	r.pass(200 * time.Millisecond)
	for id := int64(1); id <= resumedKeys; id++ {
		if id != lost {
			r.expectAll(id)
		}
	}
	if calls := r.historyCalls(); calls > 32+4 || len(r.got[lost]) > 0 {
		t.Errorf("%d watchers took %d reads, and that of the lost region got %v", resumedKeys, calls, r.got[lost])
	}
	setPeers(pdpb.Peer{Store: 1})
	r.pass(200 * time.Millisecond)
	r.expectAll(lost)
}

// A region without a quorum stays at an old revision, and no other region's read may wait for it to advance.
func TestStalledRegionDoesNotDelaySharedReads(t *testing.T) {
	const stalled = 100
	r := newResumption(t, 1)
	r.subscribe()
	r.put(resumedKey(1))
	for _, s := range r.stores[:2] {
		for _, replica := range slices.Delete(slices.Clone(s.replicas), stalled-1, stalled) {
			s.apply(replica, true)
		}
	}
	r.run(500 * time.Millisecond)
	r.onSleep = func() { t.Fatal("a read waited for a replica") }
	r.resume(resumedKeys)
	r.pass(200 * time.Millisecond)
	for id := range int64(resumedKeys) {
		r.expectAll(id + 1)
	}
	if r.sharedReads == 0 {
		t.Error("no read was shared")
	}
}
