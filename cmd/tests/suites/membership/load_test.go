package membership

import (
	"flag"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var maxPause = flag.Duration("max-pause", 0, "fail if a planned change pauses a writer for longer (0: only report)")

const (
	writeInterval = 50 * time.Millisecond
	writeTimeout  = 5 * time.Second
)

// load writes to every region, watches all keys and keeps leases alive.
type load struct {
	*tc.Load
	c       *cluster
	client  *clientv3.Client           // follows the member list
	roaming *tc.Watcher                // moves between members
	pinned  map[*proc.Node]*tc.Watcher // one per voter, each replaying from the base
	logged  int                        // failures that a step has reported
}

func (c *cluster) startLoad() *load {
	t, client := c.T, c.Dial(c.Nodes...)
	l := &load{Load: c.NewLoad(), c: c, client: client, pinned: map[*proc.Node]*tc.Watcher{}}
	c.load, l.Base = l, tc.Value(client.Get(bounds.Context(t), "a"))(t).Header.Revision
	for range 6 { // leases are placed by hash; several reach several regions
		l.KeepAlive(client, tc.Value(client.Grant(bounds.Context(t), tc.LeaseTTL))(t).ID)
	}
	l.roaming = l.watch("any member", client)
	l.followMembers()

	// One writer per region, and one whose transactions span all regions.
	for _, to := range append(slices.Collect(slices.Chunk(prefixes, 1)), prefixes) {
		l.Start(&tc.Writer{Client: client, Prefixes: to, Interval: writeInterval, Timeout: writeTimeout, Leases: l.Leases, LeaseEvery: 10})
	}
	return l
}

func (l *load) watch(on string, client *clientv3.Client) *tc.Watcher {
	w := l.c.Follow(on, client, l.Base+1)
	l.Watchers = append(l.Watchers, w)
	return w
}

// followMembers points the clients at the current voters.
func (l *load) followMembers() {
	l.client.SetEndpoints(tc.URLs(l.c.Nodes...)...)
	for n, w := range l.pinned {
		if !slices.Contains(l.c.Nodes, n) {
			w.Stop()
			delete(l.pinned, n)
		}
	}
	for _, n := range l.c.Nodes {
		if l.pinned[n] == nil {
			l.pinned[n] = l.watch(n.Name, l.c.Dial(n))
		}
	}
}

// planned is step for a change without failures, whose pause -max-pause bounds.
func (l *load) planned(name string, change func()) {
	l.c.T.Helper()
	if pause := l.step(name, change); *maxPause > 0 && pause > *maxPause {
		l.c.T.Errorf("%s paused a writer for %s, more than %s", name, pause, *maxPause)
	}
}

// step makes a change, waits until all writers and watchers are past it, and reports the longest
// time that one writer went without an acknowledgement.
func (l *load) step(name string, change func()) time.Duration {
	t := l.c.T
	t.Helper()
	began := time.Now()
	change()
	took := time.Since(began)
	l.awaitWatchers(l.AwaitWrites("after "+name, 1, l.Writers))
	pause, failed := l.TakePause(), map[string]int{}
	t.Logf("%-32s took %5.1f s, longest write pause %4d ms", name, took.Seconds(), pause.Milliseconds())
	for _, f := range l.Failures()[l.logged:] {
		if l.logged++; f.Writer != nil {
			failed[f.Err.Error()]++
		}
	}
	for text, n := range failed {
		t.Logf("    %d writes failed: %s", n, text)
	}
	return pause
}

func (l *load) awaitWatchers(rev int64) {
	l.c.T.Helper()
	l.roaming.Await(rev)
	for _, n := range l.c.Running() {
		l.pinned[n].Await(rev)
	}
}

// verify stops the writers and compares acknowledgements, events and every member's keys.
func (l *load) verify() {
	t := l.c.T
	t.Helper()
	l.Stop()
	for _, id := range l.Leases {
		tc.Must(t, tc.ErrOf(l.client.KeepAliveOnce(bounds.Context(t), id)))
	}
	for _, n := range l.c.Nodes {
		client := l.c.Dial(n)
		resp := tc.Value(client.Get(bounds.Context(t), "", clientv3.WithPrefix(), clientv3.WithMinModRev(l.Base+1)))(t)
		l.awaitWatchers(resp.Header.Revision)
		l.Verify(client, resp.Kvs, nil)
	}
}
