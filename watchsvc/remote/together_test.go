package remote

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/rpcid"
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

// resume creates watchers as clientv3 does, each once the previous one has been answered.
func (r *resumption) resume(watchers int64) {
	for id := int64(1); id <= watchers; id++ {
		if err := r.stream.Watch(r.t.Context(), watchsvc.Request{ID: id, Span: mvcc.Key([]byte{resumedKey(id)}), Start: 2}); err != nil {
			r.t.Fatal(err)
		}
		r.drain()
		if id%10 == 0 {
			r.pass(5 * time.Millisecond)
		}
	}
}

func (r *resumption) pass(d time.Duration) {
	for end := r.now + d; r.now < end; {
		r.run(5 * time.Millisecond)
		r.stores[2].hub.Turn()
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
		r.ended[resp.ID] = resp.Canceled
		for _, e := range resp.Events {
			r.got[resp.ID] = append(r.got[resp.ID], mvcc.Revision(e.Kv.ModRevision))
		}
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
