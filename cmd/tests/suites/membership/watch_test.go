package membership

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// TestFeedsBetweenReleases watches narrow spans on every member of a mixed cluster in which each lacks some regions.
// Each member is killed in turn, so that the others change their sources.
func TestFeedsBetweenReleases(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3")
	c.AddFounders(5)
	released := release(t, etcdbin.Previous)
	c.use(c.Nodes[0], released)
	c.use(c.Nodes[2], released)
	c.start(c.Nodes...)

	var written []tc.Event
	versions := map[string]int64{}
	put := func(client *clientv3.Client, keys ...string) {
		value := strings.Repeat(fmt.Sprintf("%08d", len(written)), 100) // large enough to be compressed
		var ops []clientv3.Op
		for _, key := range keys {
			ops = append(ops, clientv3.OpPut(key, value))
		}
		rev := tc.Value(client.Txn(bounds.Context(t)).Then(ops...).Commit())(t).Header.Revision
		for _, key := range keys {
			versions[key]++
			written = append(written, tc.Event{Key: key, Value: value, Rev: rev, Version: versions[key]})
		}
	}
	var watchers []*tc.Watcher
	var withPrevious []clientv3.WatchChan
	for _, n := range c.Nodes {
		for _, prefix := range prefixes {
			watchers = append(watchers, c.Watch(n, tc.Span{Start: prefix + "w", End: prefix + "x"}, 2))
			withPrevious = append(withPrevious, c.Client(n).Watch(t.Context(), prefix+"w", clientv3.WithRev(2), clientv3.WithPrevKV()))
		}
	}
	for round, victim := range c.Nodes {
		client := c.Client(c.Nodes[(round+1)%len(c.Nodes)])
		for range 6 {
			for _, prefix := range prefixes {
				var unwatched []string
				for i := range 20 {
					unwatched = append(unwatched, fmt.Sprintf("%s%d/%d", prefix, round, i))
				}
				put(client, unwatched...)
				put(client, prefix+"w")
			}
		}
		// These need the events that filters have left out.
		for _, n := range c.Nodes {
			prefix := fmt.Sprint(prefixes[round%len(prefixes)], round, "/")
			watchers = append(watchers, c.Watch(n, tc.Span{Start: prefix, End: clientv3.GetPrefixRangeEnd(prefix)}, 2))
		}
		c.KillNodes(victim)
		c.start(victim)
	}

	for _, w := range watchers {
		w.CheckEvents(slices.DeleteFunc(slices.Clone(written), func(e tc.Event) bool { return !w.Span.Contains(e.Key) }))
	}
	for i, responses := range withPrevious {
		key, previous := prefixes[i%len(prefixes)]+"w", ""
		for version := int64(0); version < versions[key]; {
			select {
			case resp := <-responses:
				tc.Must(t, resp.Err())
				for _, e := range resp.Events {
					version++
					if e.Kv.Version != version || string(e.PrevKv.GetValue()) != previous {
						t.Fatalf("version %d of %s arrived as %v", version, key, e)
					}
					previous = string(e.Kv.Value)
				}
			case <-bounds.Context(t).Done():
				t.Fatalf("%s has stopped at version %d", key, version)
			}
		}
	}
}
