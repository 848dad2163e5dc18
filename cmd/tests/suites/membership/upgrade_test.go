package membership

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const holdVersion = "--hold-cluster-version"

// newestVersion is the cluster version that this build reaches, and releasedVersions those of the releases.
const newestVersion = 6

var releasedVersions = []int{1, 3, 6, 6, 6, 6, 6, 6}

// TestUpgrade fills a cluster of the first release, upgrades it node by node under load, rolls it
// back, upgrades it for good, and replaces a member.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, mode     string
		size, replicas int
	}{
		// The fourth member lacks some regions, so that requests and watches cross between builds.
		{"multi-group", multiGroup, 4, 3},
		{"single-group", singleGroup, 3, 5},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			released, current := tc.Value(tc.Value(etcdbin.Releases())(t)[0].Binary())(t), tc.Braid(t)
			c := newCluster(t, tt.mode)
			c.Bin = released
			c.bootstrap(tt.size)
			c.Bin = current
			c.enableAuth()
			split := func(key string) {
				if tt.mode == multiGroup {
					c.Admin("region", "split", key)
				}
			}
			old := c.writeOldData(split)
			c.crashInto(current, holdVersion)
			old.check(c)

			l := c.startLoad()
			roll := func(name string, nodes []*proc.Node, bin string, args ...string) {
				l.roll(name, nodes, bin, args...)
				old.check(c)
			}
			checkVersion1 := func() {
				t.Helper()
				if v := c.Stores().ClusterVersion; v != 1 {
					t.Fatalf("the cluster version is %d, want 1", v)
				}
				refused(t, "cluster version")(c.ctlAt(c.Nodes[0], "member", "add", "x", "--learner", "--peer-urls=http://"+tc.FreeAddr(t)))
			}
			roll("upgrade", c.Nodes[1:], current, holdVersion)
			checkVersion1()
			bounds.Eventually(t, "leader counts at cluster version 1", func(context.Context) error {
				if list := c.Stores().Stores; !slices.ContainsFunc(list, func(s tc.Store) bool { return s.Leaders > 0 }) {
					return fmt.Errorf("%+v", list)
				}
				return nil
			})
			split("c/m") // the released build must read what the new one wrote
			roll("roll back", c.Nodes, released)
			roll("upgrade", c.Nodes[:tt.size-1], current)
			checkVersion1()
			roll("upgrade", c.Nodes[tt.size-1:], current)
			l.planned("raise the cluster version", func() { c.awaitReplicas(3) })
			l.planned("migrate the engines", c.awaitMigrated)
			if got := c.Stores().RegionReplicas; got != tt.replicas {
				t.Errorf("the replica setting is %d, want %d", got, tt.replicas)
			}

			first := c.Nodes[0]
			l.planned("refuse a late rollback", func() {
				c.StopNodes(first)
				c.use(first, released)
				refusesToStart(t, first, "format|version")
				c.use(first, current)
				c.start(first)
			})
			l.planned("add a member", func() { c.joinAsLearner(c.NewNode()) })
			l.planned("remove "+first.Name, func() { c.remove(first) })
			old.check(c)
			l.verify()
			c.checkPermissions()
		})
	}
}

// TestUpgradeFromLaterReleases covers the releases from 0.2 on. Members and regions change in a mixed cluster, and a
// rollback stays possible until the cluster version rises. Then the engines migrate under load.
func TestUpgradeFromLaterReleases(t *testing.T) {
	t.Parallel()
	for i, release := range tc.Value(etcdbin.Releases())(t)[1:] {
		version := releasedVersions[i+1]
		for _, tt := range []struct {
			name, mode string
			size       int
		}{{"multi-group", multiGroup, 4}, {"single-group", singleGroup, 3}} {
			t.Run(release.Commit[:7]+"/"+tt.name, func(t *testing.T) {
				t.Parallel()
				released, current := tc.Value(release.Binary())(t), tc.Braid(t)
				c := newCluster(t, tt.mode, "--region-replicas=3")
				c.Bin = released
				c.bootstrap(tt.size)
				c.enableAuth()
				split := func(key string) {
					if tt.mode == multiGroup {
						c.Admin("region", "split", key)
					}
				}
				old := c.writeOldData(split)
				c.crashInto(current)
				old.check(c)

				l := c.startLoad()
				l.roll("upgrade", c.Nodes[1:2], current)
				split("c/m")
				if tt.mode == multiGroup {
					l.planned("add a member of the release", func() { c.joinAsLearner(c.NewNode()) })
				}
				old.check(c)
				l.roll("upgrade and hold", c.Nodes, current, holdVersion)
				if v := c.Stores().ClusterVersion; v != version {
					t.Fatalf("the cluster version is %d, want %d", v, version)
				}
				l.roll("roll back", c.Nodes[:2], released)
				old.check(c)
				l.roll("upgrade", c.Nodes, current)
				l.planned("migrate the engines", c.awaitMigrated)
				l.planned("roll back late", func() {
					n := c.Nodes[0]
					c.StopNodes(n)
					if c.use(n, released); version < newestVersion {
						refusesToStart(t, n, fmt.Sprint("layout version ", newestVersion))
						c.use(n, current)
					}
					c.start(n)
				})
				old.check(c)
				l.verify()
				c.checkPermissions()
			})
		}
	}
}

// use selects the build and the extra flags of a node's next start.
func (c *cluster) use(n *proc.Node, bin string, args ...string) {
	n.Bin, n.Args = bin, slices.Concat(c.Args, args)
}

// awaitMigrated waits until every member has rewritten its old records.
func (c *cluster) awaitMigrated() {
	c.T.Helper()
	for _, n := range c.Nodes {
		bounds.Eventually(c.T, "the migration of "+n.Name, func(ctx context.Context) error {
			return tc.CheckMetric(ctx, n.ClientURL(), "braid_mvcc_engine_migrated_ratio", func(ratio float64) bool { return ratio == 1 })
		})
	}
}

// crashInto kills all members and restarts the first with another build, which then replays a log that the previous
// build never flushed.
func (c *cluster) crashInto(bin string, args ...string) {
	tc.Must(c.T, c.Kill())
	c.use(c.Nodes[0], bin, args...)
	c.start(c.Nodes...)
}

// roll restarts nodes one by one with another build. The second one crashes.
func (l *load) roll(name string, nodes []*proc.Node, bin string, args ...string) {
	c := l.c
	for i, n := range nodes {
		c.use(n, bin, args...)
		if i == 1 {
			l.step(name+" "+n.Name+" after a crash", func() { tc.Must(c.T, n.Kill()); c.start(n) })
		} else {
			l.planned(name+" "+n.Name, func() { c.StopNodes(n); c.start(n) })
		}
	}
}

// oldData is what the released build stored and served.
type oldData struct {
	compacted, last int64
	lease           clientv3.LeaseID
	want            []string
}

// writeOldData writes several versions of keys in every region, with deletions, a lease, splits and
// a compaction.
func (c *cluster) writeOldData(split func(key string)) *oldData {
	t, client, ctx := c.T, c.Dial(c.Nodes...), bounds.Context(c.T)
	lease, err := client.Grant(ctx, 3600)
	tc.Must(t, err)
	d := &oldData{lease: lease.ID}
	for i := range 120 {
		var ops []clientv3.Op
		for _, prefix := range prefixes[i%len(prefixes):] {
			switch key := fmt.Sprint(prefix, "old/", i%17); i % 5 {
			case 0:
				ops = append(ops, clientv3.OpDelete(key))
			case 1:
				ops = append(ops, clientv3.OpPut(key, fmt.Sprint(i), clientv3.WithLease(d.lease)))
			case 2: // long enough for a blob file
				ops = append(ops, clientv3.OpPut(key, fmt.Sprintf("%0300d", i)))
			default:
				ops = append(ops, clientv3.OpPut(key, fmt.Sprint(i)))
			}
		}
		resp, err := client.Txn(ctx).Then(ops...).Commit()
		tc.Must(t, err)
		d.last = resp.Header.Revision
		switch i {
		case 30:
			d.compacted = d.last
			_, err := client.Compact(ctx, d.compacted)
			tc.Must(t, err)
		case 60:
			split("b/old/3,d/old/5")
		}
	}
	d.want = d.read(t, client)
	return d
}

// read returns the old keys, their history, the lease and the reader's role.
func (d *oldData) read(t *testing.T, client *clientv3.Client) (lines []string) {
	t.Helper()
	ctx, cancel := context.WithCancel(bounds.Context(t))
	defer cancel()
	for _, rev := range []int64{d.compacted, d.last} {
		resp, err := client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(rev))
		tc.Must(t, err)
		for _, kv := range resp.Kvs {
			lines = append(lines, kv.String())
		}
	}
	_, err := client.Get(ctx, "a", clientv3.WithRev(d.compacted-1))
	refused(t, "compacted")("", err)
	for resp := range client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(d.compacted+1), clientv3.WithPrevKV()) {
		tc.Must(t, resp.Err())
		var rev int64
		for _, e := range resp.Events {
			if rev = e.Kv.ModRevision; rev <= d.last {
				lines = append(lines, fmt.Sprint(e.Type, e.Kv, e.PrevKv))
			}
		}
		if rev >= d.last {
			break
		}
	}
	ttl, err := client.TimeToLive(ctx, d.lease, clientv3.WithAttachedKeys())
	tc.Must(t, err)
	slices.SortFunc(ttl.Keys, slices.Compare)
	role, err := client.RoleGet(ctx, "reader")
	tc.Must(t, err)
	return append(lines, fmt.Sprintf("lease %d %q", ttl.GrantedTTL, ttl.Keys), fmt.Sprint(role.Perm))
}

func (d *oldData) check(c *cluster) {
	c.T.Helper()
	for _, n := range c.Nodes {
		client := c.Dial(n)
		if got := d.read(c.T, client); !slices.Equal(got, d.want) {
			c.T.Fatalf("%s serves\n%s\n\nthe released build served\n%s", n.Name, strings.Join(got, "\n"), strings.Join(d.want, "\n"))
		}
		client.Close()
	}
}
