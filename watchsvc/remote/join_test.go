package remote

import (
	"testing"
	"time"

	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// After a merge, every store has one segment again, and live events need no history reads.
func TestSegmentsJoin(t *testing.T) {
	for _, span := range []mvcc.Span{{}, mvcc.Key([]byte("a")), mvcc.Key([]byte("h"))} {
		c := newCluster(Config{}, 1<<20)
		watches := []*watch{c.stores[0].watch(span, 2), c.stores[2].watch(span, 2)}
		write := func(segments int) {
			t.Helper()
			c.put('a', 'h')
			for _, s := range c.stores {
				s.catchUp()
			}
			c.run(time.Second)
			for _, w := range watches {
				if err := w.readAll(); err != nil || len(w.service.segments) != segments {
					t.Fatalf("%v: %d segments, want %d: %v", span, len(w.service.segments), segments, err)
				}
			}
		}
		left, right := c.log[1].regions[0].Split([]byte("d"), 2, 1, 1)
		c.put().regions = []pdpb.Descriptor{left, right}
		write(2)
		c.put().regions = []pdpb.Descriptor{left.Merge(&right, 3, 1)}
		write(1)
		clear(c.calls)
		if write(1); c.calls[rpcid.WatchHistory] > 0 {
			t.Errorf("%v: %d history reads", span, c.calls[rpcid.WatchHistory])
		}
	}
}
