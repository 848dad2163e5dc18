package remote

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc"
)

// manyRegions returns a cluster with a region and a few revisions for each key, and its store without replicas.
func manyRegions() (*cluster, *store) {
	c := newCluster(Config{}, 0)
	for _, key := range []byte(keys[1:]) {
		r := c.put()
		last := len(r.regions) - 1
		left, right := r.regions[last].Split([]byte{key}, pdpb.RegionID(c.Current()), 1, 1)
		r.regions = append(r.regions[:last], left, right)
	}
	for i := range 3 * len(keys) {
		c.put(keys[i%len(keys)])
	}
	for _, s := range c.stores {
		s.catchUp()
	}
	c.run(time.Second)
	return c, c.stores[2]
}

// withoutBatches is a network whose stores run release 0.8.
type withoutBatches struct{ *cluster }

func (n withoutBatches) Call(ctx context.Context, to raftid.StoreID, method uint8, payload []byte, timeout, grace time.Duration) ([]byte, error) {
	if method == rpcid.WatchHistoryBatch || method == rpcid.WatchLookupBatch {
		return nil, errors.New("no handler")
	}
	return n.cluster.Call(ctx, to, method, payload, timeout, grace)
}

func TestCallsOfAResumedWatcherFollowTheStores(t *testing.T) {
	for name, tc := range map[string]struct {
		fault func(*cluster)
		want  map[uint8]int
	}{
		"healthy":     {func(*cluster) {}, map[uint8]int{rpcid.WatchHistoryBatch: 1, rpcid.WatchLookupBatch: 1}},
		"release 0.8": {func(c *cluster) { c.stores[2].service.cfg.Network = withoutBatches{c} }, map[uint8]int{rpcid.WatchHistory: len(keys), rpcid.WatchLookup: len(keys)}},
	} {
		t.Run(name, func(t *testing.T) {
			c, s := manyRegions()
			w := s.watch(mvcc.Span{}, 1)
			c.run(time.Second)
			tc.fault(c)
			clear(c.calls)
			var lookups []watchsvc.Lookup
			if err := s.service.History.Events(t.Context(), 1, c.Current(), []mvcc.Span{w.span}, func(v *mvcc.Version) error {
				lookups = append(lookups, watchsvc.Lookup{Key: slices.Clone(v.Key), At: v.Mod})
				return nil
			}); err != nil || len(lookups) != 3*len(keys) {
				t.Fatalf("got %d events, %v", len(lookups), err)
			}
			if err := s.service.History.GetAll(t.Context(), lookups); err != nil {
				t.Fatal(err)
			}
			for i, l := range lookups {
				if l.At != lookups[0].At+mvcc.Revision(i) || !l.Found || l.Version.Mod != l.At {
					t.Fatalf("event %d has the lookup %v", i, l)
				}
			}
			if !maps.Equal(c.calls, tc.want) {
				t.Errorf("calls by method are %v, want %v", c.calls, tc.want)
			}
		})
	}
}

func TestBatchesFollowReplicasThatLeaveOrAreCompacted(t *testing.T) {
	c, s := manyRegions()
	for i, other := range c.stores[:2] {
		for j, r := range slices.Clone(other.replicas) {
			if j/2%2 == i {
				other.remove(r)
			}
		}
	}
	events := 0
	count := func(*mvcc.Version) error {
		events++
		return nil
	}
	if err := s.service.History.Events(t.Context(), 1, c.Current(), []mvcc.Span{{}}, count); err != nil || events != 3*len(keys) {
		t.Fatalf("got %d events, %v", events, err)
	}
	compacted := c.stores[0].replicas[0]
	compacted.Floor = 5
	if err := s.service.History.Events(t.Context(), 1, c.Current(), []mvcc.Span{{}}, count); !errors.Is(err, errCompacted) {
		t.Fatalf("got %v, want %v", err, errCompacted)
	}
	for _, g := range s.service.segments {
		if own := compacted.Descriptor.Span.Covers(g.span); own != (g.Collected() == 5) {
			t.Errorf("%v has the GC threshold %d", g.span, g.Collected())
		}
	}
}

func TestArrivingWatchersSharePolls(t *testing.T) {
	const regions, arriving = 2000, 100
	start := func(i int) []byte { return fmt.Appendf(nil, "a%04d", i) }
	c := newCluster(Config{}, 0)
	r, s := c.put(), c.stores[2]
	for i := range regions {
		left, right := r.regions[i].Split(start(i), pdpb.RegionID(i+2), 1, 1)
		r.regions = append(r.regions[:i], left, right)
	}
	s.directory = c.Current()
	s.service.DirectoryChanged()
	for _, other := range c.stores[:2] {
		other.remove(other.replicas[0])
		other.directory = c.Current()
		for _, d := range r.regions {
			other.install(d, c.Current())
		}
	}
	for i := range regions {
		if i == regions-arriving {
			c.run(time.Second)
			c.polled = traffic{}
		}
		s.watch(mvcc.Span{Start: start(i), End: start(i + 1)}, 0)
		if i >= regions-arriving {
			c.run(5 * time.Millisecond)
		}
	}
	c.run(50 * time.Millisecond)
	if c.polled.polls > arriving/3 {
		t.Errorf("%d watchers took %d polls", arriving, c.polled.polls)
	}
	t.Log(c.polled)
	for i := range regions {
		if s.service.sourceOf(start(i)) == 0 {
			t.Fatalf("the region at %s has no source", start(i))
		}
	}
}
