package pitr

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

// The first releases with braid backup and with continuous backups, as indexes of etcdbin.Releases.
const firstWithBackups, firstWithRepositories = 1, 2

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
	for i, release := range tc.Value(etcdbin.Releases())(t) {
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
	for _, release := range tc.Value(etcdbin.Releases())(t)[firstWithRepositories:] {
		t.Run(release.Commit[:7], func(t *testing.T) {
			t.Parallel()
			ctx, bin := t.Context(), tc.Value(release.Binary())(t)
			source, g := releasedSource(t, bin)
			identity, recipient := newKey(t)
			r, first := newRepository(t), source.revision()
			flags := []string{"--encrypt-to=" + recipient, "--full-interval=2s"}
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
