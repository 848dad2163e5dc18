package membership

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// TestRemoteWatchesDuringUpgrade upgrades and rolls back six members with three replicas, which have wide and narrow
// watches. In both directions, regions split, merge and move under a PD leader of either release.
func TestRemoteWatchesDuringUpgrade(t *testing.T) {
	t.Parallel()
	previous, current := release(t, etcdbin.Previous), tc.Braid(t)
	c := newCluster(t, multiGroup, "--region-replicas=3")
	c.Bin = previous
	c.bootstrap(6)
	c.Admin("scheduler", "pause")
	l := c.startLoad()
	for i, n := range c.Nodes {
		if i%2 == 0 {
			l.pinned[n].Stop() // the member's feeds are then filtered, since the other watches leave out some writers
		}
		for _, span := range []tc.Span{{Start: "a/load/0/", End: "a/load/1"}, {Start: "b/load/4/", End: "c/load/3"}} {
			l.Watchers = append(l.Watchers, c.Watch(n, span, l.Base+1))
		}
	}
	for _, bin := range []string{current, previous} {
		l.roll("restart", c.Nodes[:3], bin)
		for _, half := range [][]*proc.Node{c.Nodes[:3], c.Nodes[3:]} {
			leader := half[slices.IndexFunc(half, func(n *proc.Node) bool { return c.store(n).PDRole != "" })]
			l.step("lead PD on "+leader.Name, func() { c.Admin("pd", "transfer", leader.Name) })
			l.step("split, move and merge", c.reshapeRegion)
		}
		l.roll("restart", c.Nodes[3:], bin)
	}
	l.verify()
}

// reshapeRegion splits the keys of the writer of all regions off the region of b, moves them, and merges them back.
func (c *cluster) reshapeRegion() {
	c.Admin("region", "split", "b/load/4/")
	regions := c.Regions()
	left, right := fmt.Sprint(regions[1].ID), regions[2]
	to := c.Nodes[slices.IndexFunc(c.Nodes, func(n *proc.Node) bool { return !right.Has(n.Name) })]
	c.Admin("region", "move", fmt.Sprint(right.ID), right.Peers[0].StoreName, to.Name)
	c.Admin("region", "merge", left, fmt.Sprint(right.ID))
}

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
