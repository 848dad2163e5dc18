package membership

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

const holdVersion = "--hold-cluster-version"

// oldCluster says who wrote a cluster's data.
type oldCluster struct {
	release string
	version int // of the cluster
	// held makes the previous release take over without raising the version.
	held bool
	// dead keeps one member from starting with this build.
	dead bool
}

// lastRefused is the newest release that cannot run beside this build.
const lastRefused = "0.8"

// oldClusters has every release, and the two cases in which a raise of the cluster version used to wait. With -short it
// has only lastRefused and the previous release.
func oldClusters(t *testing.T) map[string]oldCluster {
	clusters := map[string]oldCluster{lastRefused: {release: lastRefused, version: 6}}
	if !testing.Short() {
		clusters["0.1 with a dead member"] = oldCluster{release: "0.1", version: 1, dead: true}
		clusters["0.2 held"] = oldCluster{release: "0.2", version: 3, held: true}
	}
	versions := map[string]int{"0.1": 1, "0.2": 3}
	for i := range tc.Releases(t, 0) {
		name := fmt.Sprint("0.", i+1)
		clusters[name] = oldCluster{release: name, version: cmp.Or(versions[name], 6)}
	}
	return clusters
}

// refused reports whether the release cannot run beside this build. Those all have one digit after "0.".
func (o oldCluster) refused() bool {
	return len(o.release) == len(lastRefused) && o.release <= lastRefused
}

// start returns a running cluster with users and data.
func (o oldCluster) start(t *testing.T, mode string, size int) (*cluster, *oldData) {
	c := newCluster(t, mode)
	c.Bin = release(t, o.release)
	c.bootstrap(size)
	c.Bin = tc.Braid(t) // for the commands
	c.enableAuth()
	old := c.writeOldData(mode)
	if o.held {
		c.StopNodes(c.Nodes...)
		for _, n := range c.Nodes {
			c.use(n, release(t, "0.8"), holdVersion)
		}
		c.start(c.Nodes...)
	}
	return c, old
}

// TestOldData kills each release under load, and starts this build on its directories.
func TestOldData(t *testing.T) {
	t.Parallel()
	for name, o := range oldClusters(t) {
		for mode, size := range map[string]int{multiGroup: 4, singleGroup: 3} {
			t.Run(name+"/"+modeNames[mode], func(t *testing.T) {
				t.Parallel()
				c, old := o.start(t, mode, size)
				l, previous := c.startLoad(), c.Nodes[0].Bin
				l.step("write", func() {})
				l.step("crash and upgrade", func() {
					tc.Must(t, c.Kill())
					for _, n := range c.Nodes {
						c.use(n, c.Bin)
					}
					if o.dead {
						c.start(c.Nodes[1:]...)
					} else {
						c.start(c.Nodes...)
					}
				})
				if v := c.Stores().ClusterVersion; v != 6 {
					t.Errorf("the cluster serves at version %d", v)
				}
				if o.dead {
					l.step("remove the dead member", func() { c.remove(c.Nodes[0]) })
				}
				old.check(c)
				l.step("migrate the engines", c.awaitMigrated)
				if n := c.Nodes[0]; o.version < 6 && !o.held {
					l.step("refuse a rollback", func() {
						c.StopNodes(n)
						c.use(n, previous)
						refusesToStart(t, n, "format|version")
						c.use(n, c.Bin)
						c.start(n)
					})
				}
				old.check(c)
				l.verify()
				c.checkPermissions()
			})
		}
	}
}

// TestOldPeers tries a rolling upgrade of clusters that cannot have one.
func TestOldPeers(t *testing.T) {
	t.Parallel()
	for name, o := range oldClusters(t) {
		if o.dead || !o.refused() {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, old := o.start(t, multiGroup, 3)
			l, n := c.startLoad(), c.Nodes[0]
			l.step("refuse the upgrade", func() {
				bin, args := n.Bin, n.Args
				c.StopNodes(n)
				c.use(n, c.Bin)
				before := readFiles(t, n.DataDir())
				refusesToStart(t, n, oldPeersAdvice)
				if !maps.Equal(readFiles(t, n.DataDir()), before) {
					t.Error("the refused start has changed the data directory")
				}
				n.Bin, n.Args = bin, args
				c.start(n)
			})
			if o.held {
				if v := c.Stores().ClusterVersion; v != o.version {
					t.Errorf("the cluster version has risen to %d", v)
				}
				c.StopNodes(c.Nodes...) // none has promised more
				for _, n := range c.Nodes {
					c.use(n, release(t, o.release))
				}
				c.start(c.Nodes...)
			}
			old.check(c)
			l.verify()
		})
	}
}

const oldPeersAdvice = `runs a release before 0\.9: upgrade all members to 0\.9 first`

// readFiles returns the contents of the files below a directory, by path.
func readFiles(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	tc.Must(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(path)
		files[path] = string(data)
		return err
	}))
	return files
}

// TestOldPeersRefuseNewcomers tries both ways to join a cluster that is too old.
func TestOldPeersRefuseNewcomers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, singleGroup)
	c.Bin = release(t, lastRefused)
	c.bootstrap(1)
	c.Bin = tc.Braid(t)
	c.unchangedBy(func() { refusesToStart(t, c.joiner(), oldPeersAdvice) })

	n := c.NewNode()
	c.add(n, "--learner")
	refusesToStart(t, n, oldPeersAdvice)
	c.use(n, c.Nodes[0].Bin) // neither the directory nor the member is used up
	c.StartNodes(n)
}

// TestOldPeerIsRefusedLater starts a member with its old binary after the others were stopped and upgraded.
func TestOldPeerIsRefusedLater(t *testing.T) {
	t.Parallel()
	c, old := oldCluster{release: lastRefused}.start(t, multiGroup, 3)
	c.StopNodes(c.Nodes...)
	late, upgraded := c.Nodes[0], c.Nodes[1:]
	for _, n := range upgraded {
		c.use(n, c.Bin)
	}
	c.start(upgraded...)
	refusesToStart(t, late, `upgrade it to 0\.9 first`)
	c.use(late, c.Bin)
	c.start(late)
	old.check(c)
}

// TestOldPeersThatAreDown starts a member with this release while the others are down, so that it cannot know their
// release and writes its directory. The old release must still be able to use it.
func TestOldPeersThatAreDown(t *testing.T) {
	t.Parallel()
	c, old := oldCluster{release: lastRefused}.start(t, multiGroup, 3)
	c.StopNodes(c.Nodes...)
	early := c.Nodes[0]
	bin, args := early.Bin, early.Args
	c.use(early, c.Bin)
	tc.Must(t, early.Launch())
	bounds.Eventually(t, "the start of "+early.Name, func(ctx context.Context) error {
		return tc.CheckMetric(ctx, early.ClientURL(), `braid_raftstore_groups{state="awake"}`, func(groups float64) bool { return groups > 0 })
	})
	c.StopNodes(early)
	early.Bin, early.Args = bin, args
	c.start(c.Nodes...)
	old.check(c)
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

// oldData is what the released build stored and served.
type oldData struct {
	compacted, last int64
	lease           clientv3.LeaseID
	want            []string
}

// writeOldData writes several versions of keys in every region, with deletions, a lease, splits and
// a compaction.
func (c *cluster) writeOldData(mode string) *oldData {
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
			c.split(mode, "b/old/3,d/old/5")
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
