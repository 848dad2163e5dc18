package pitr

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

// The first release with each feature, as an index of etcdbin.Releases.
const (
	firstWithBackups        = 1
	firstWithRepositories   = 2
	firstWithCurrentFormat  = 2 // of the engine
	firstWithLimits         = 3
	firstWithLastRun        = 3 // a continuous backup remembers its repository in the work directory
	firstWithWholeRevisions = 3 // a copy has the deletions of its last revision
)

// releasedSource returns a release's server with a random history, and its generator.
func releasedSource(t *testing.T, bin string) (*cluster, *randomhistory.Generator) {
	source := newCluster(t, bin, 1, "--region-split-keys="+randomhistory.SplitKeys).start()
	tc.Must(t, randomhistory.EnableAuth(t.Context(), source.client))
	g := randomhistory.New(source.client, *seed)
	g.NoLarge, g.NoCompaction = true, true
	tc.Must(t, g.Run(t.Context(), randomhistory.DeckSize))
	return source, g
}

// checkRestored compares the keys, leases and users of a restore with the end of a recording.
func (r *repository) checkRestored(want randomhistory.Recording, args ...string) error {
	c := r.restore(args...)
	defer c.wipe()
	got := c.record()
	tc.Must(r.t, randomhistory.DiffAt(want, want.Revision, got, got.Revision))
	return randomhistory.DiffLeasesAndAuth(want, got)
}

func TestReleasedBackups(t *testing.T) {
	for i, release := range tc.Releases(t, 0) {
		t.Run(release.Commit[:7], func(t *testing.T) {
			t.Parallel()
			bin := tc.Value(release.Binary())(t)
			source, g := releasedSource(t, bin)
			tc.Must(t, g.Settle(t.Context()))
			want := source.record()

			snapshot := source.snapshot()
			tc.Must(t, snapshot.checkRestored(want))
			if i < firstWithBackups {
				return
			}
			r := newRepository(t)
			bounds.Run(t, bin, "backup", r.location, "--endpoints", source.Endpoints()[0], "--user=root:"+randomhistory.RootPassword).Succeeds()
			r.run("backup", "--verify")
			tc.Must(t, r.checkRestored(want))
		})
	}
}

// TestReleasedRepositories restores an encrypted repository that a release wrote, and then continues it.
func TestReleasedRepositories(t *testing.T) {
	for i, release := range tc.Releases(t, firstWithRepositories) {
		t.Run(release.Commit[:7], func(t *testing.T) {
			t.Parallel()
			ctx, bin := t.Context(), tc.Value(release.Binary())(t)
			source, g := releasedSource(t, bin)
			identity, recipient := newKey(t)
			r, first := newRepository(t), source.revision()
			flags := []string{"--encrypt-to=" + recipient, "--full-interval=2s", "--work-dir=" + t.TempDir()}
			old := bounds.Run(t, bin, append([]string{"backup", r.location}, continuous(source, flags...)...)...)
			reader := &repository{t: t, location: r.location, flags: []string{"--identity-file", identity}}
			listed := func(rev int64) {
				bounds.Eventually(t, "the listing", func(context.Context) error {
					if parts := tc.Value(filepath.Glob(r.location + "/log/*/*"))(t); len(parts) == 0 {
						return os.ErrNotExist
					}
					if ranges := r.list(); len(ranges) != 1 || ranges[0].ToRevision < rev {
						return fmt.Errorf("listed %+v, want one range through revision %d", ranges, rev)
					}
					return nil
				})
			}
			// record extends the history, and waits until the repository has its leases and users too.
			record := func() randomhistory.Recording {
				tc.Must(t, g.Run(ctx, randomhistory.DeckSize))
				tc.Must(t, g.Settle(ctx))
				source.put("/recorded", "")
				want := source.record()
				listed(want.Revision)
				bounds.Eventually(t, "the leases and users", func(context.Context) error {
					return reader.checkRestored(want, toRevision(want.Revision), "--accept-unknown-users")
				})
				return want
			}
			listed(first)
			released := record()
			tc.Must(t, old.Cmd.Process.Signal(syscall.SIGTERM))
			old.Succeeds()
			reader.run("backup", "--verify")

			if i >= firstWithLastRun {
				tc.Must(t, os.Rename(r.location, r.location+".away"))
				r.refuses("the repository has disappeared", "backup", continuous(source, flags...)...)
				tc.Must(t, os.Rename(r.location+".away", r.location))
			}

			upgraded := source.put("/upgraded", "")
			b := r.backup(source, flags...).await(upgraded) // and has confirmed the release's users before they change
			continued := record()
			b.stop()
			reader.run("backup", "--verify")
			tc.Must(t, reader.checkRestored(released, toRevision(released.Revision)))
			oldest := r.list()[0].FromRevision
			revisions, err := compareHistory(reader, continued, fmt.Sprint("--from-full=", oldest))
			if tc.Must(t, err); oldest > released.Revision {
				t.Errorf("only %d revisions from %d on were compared, and the release stored through %d", revisions, oldest, released.Revision)
			}
		})
	}
}

// eachReleasedCopy runs a test on the kinds of copy that each release from first on has made of its own server: a
// "snapshot", a one-off "backup", or a "repository" whose log has what prepare wrote.
func eachReleasedCopy(t *testing.T, first int, kinds []string, prepare func(source *cluster), test func(t *testing.T, restored *cluster)) {
	for _, release := range tc.Releases(t, first) {
		t.Run(release.Commit[:7], func(t *testing.T) {
			t.Parallel()
			bin := tc.Value(release.Binary())(t)
			source := newCluster(t, bin, 1, "--region-split-keys=b").start()
			log, oneOff := newRepository(t), newRepository(t)
			log.bin, oneOff.bin = bin, bin
			b := log.backup(source).await(source.put("a", "1"))
			prepare(source)
			b.await(source.revision()).stop()
			oneOff.run("backup", "--endpoints", source.Endpoints()[0])
			copies := map[string]string{"snapshot": source.snapshot().location, "backup": oneOff.location, "repository": log.location}
			source.stop()
			for _, kind := range kinds {
				t.Run(kind, func(t *testing.T) { test(t, (&repository{t: t, location: copies[kind]}).restore("--keep-revision")) })
			}
		})
	}
}

func TestReleasedLimits(t *testing.T) {
	eachReleasedCopy(t, firstWithLimits, []string{"snapshot", "backup", "repository"}, func(source *cluster) {
		source.put("/t/a/big", strings.Repeat("v", 2048))
		bounds.Run(source.T, source.Bin, "limit", "set", "/t/*/", "--size=1KiB", "--rate=500", "--weight=7", "--endpoints", source.Endpoints()[0]).Succeeds()
	}, func(t *testing.T, c *cluster) {
		c.Braid("limit", "list").Succeeds(`/t/\*/ +1.0 KiB +500/s +7 `)
		keys := 0
		bounds.Eventually(t, "the quota", func(ctx context.Context) error {
			keys++
			_, err := c.client.Put(ctx, fmt.Sprint("/t/a/", keys), "")
			if err == nil || !strings.Contains(err.Error(), "prefix quota exceeded") {
				return fmt.Errorf("a put to the full prefix returned %v", err)
			}
			return nil
		})
		c.put("/t/b/new", "")
	})
}

func TestReleasedLastRevisionIsWhole(t *testing.T) {
	eachReleasedCopy(t, firstWithWholeRevisions, []string{"snapshot", "backup"}, func(source *cluster) {
		tc.Value(source.client.Txn(source.T.Context()).Then(clientv3.OpDelete("a"), clientv3.OpPut("b", "2")).Commit())(source.T)
	}, func(t *testing.T, c *cluster) {
		if got := c.firstResponse(c.revision()); got != "[DELETE a PUT b]" && got != "[PUT b DELETE a]" {
			t.Errorf("a watch from the last revision got %s", got)
		}
	})
}

func TestReleasesOpenOrRefuseTheCurrentFormat(t *testing.T) {
	source, r := newBraid(t, 1).start(), newRepository(t)
	source.put("a", "1")
	r.run("backup", "--endpoints", source.Endpoints()[0])
	source.stop()
	for i, release := range tc.Releases(t, 0) {
		t.Run(release.Commit[:7], func(t *testing.T) {
			c := newCluster(t, tc.Value(release.Binary())(t), 1)
			node := c.Nodes[0]
			bounds.Run(t, tc.Braid(t), "restore", r.location, "--data-dir", node.DataDir()).Succeeds()
			if i < firstWithCurrentFormat {
				bounds.Run(t, node.Bin, node.Flags()...).Fails("says format 3")
				node.Bin = tc.Braid(t)
			}
			if got := tc.Value(c.start().client.Get(t.Context(), "a"))(t).Kvs; len(got) != 1 || string(got[0].Value) != "1" {
				t.Errorf("got %v", got)
			}
		})
	}
}
