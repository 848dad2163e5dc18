package pitr

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/randomhistory"
)

// The first releases with braid backup and with continuous backups, as indexes of etcdbin.Releases.
const firstWithBackups, firstWithRepositories = 1, 2

// releasedSource returns a release's server with a random history, and its generator.
func releasedSource(t *testing.T, bin string) (*cluster, *randomhistory.Generator) {
	source := newCluster(t, bin, 1, "--region-split-keys="+randomhistory.SplitKeys).start()
	must(t, randomhistory.EnableAuth(t.Context(), source.client))
	g := randomhistory.New(source.client, *seed)
	g.NoLarge, g.NoCompaction = true, true
	must(t, g.Run(t.Context(), randomhistory.DeckSize))
	return source, g
}

// checkRestored compares the keys, leases and users of a restore with the end of a recording.
func (r *repository) checkRestored(want randomhistory.Recording, args ...string) error {
	c := r.restore(args...)
	defer c.wipe()
	got := c.record()
	must(r.t, randomhistory.DiffAt(want, want.Revision, got, got.Revision))
	return randomhistory.DiffLeasesAndAuth(want, got)
}

func TestReleasedBackups(t *testing.T) {
	for i, release := range get(etcdbin.Releases())(t) {
		t.Run(release.Commit[:7], func(t *testing.T) {
			t.Parallel()
			bin := get(release.Binary())(t)
			source, g := releasedSource(t, bin)
			must(t, g.Settle(t.Context()))
			want := source.record()

			snapshot, stream := newRepository(t), get(source.client.Snapshot(t.Context()))(t)
			defer stream.Close()
			must(t, os.WriteFile(snapshot.location, get(io.ReadAll(stream))(t), 0o600))
			must(t, snapshot.checkRestored(want))
			if i < firstWithBackups {
				return
			}
			r := newRepository(t)
			if out, err := exec.CommandContext(t.Context(), bin, "backup", r.location, "--endpoints", source.Endpoints()[0],
				"--user=root:"+randomhistory.RootPassword).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			r.run("backup", "--verify")
			must(t, r.checkRestored(want))
		})
	}
}

// TestReleasedRepositories restores an encrypted repository that a release wrote, and then continues it.
func TestReleasedRepositories(t *testing.T) {
	for _, release := range get(etcdbin.Releases())(t)[firstWithRepositories:] {
		t.Run(release.Commit[:7], func(t *testing.T) {
			t.Parallel()
			ctx, bin := t.Context(), get(release.Binary())(t)
			source, g := releasedSource(t, bin)
			identity, recipient := newKey(t)
			r, first := newRepository(t), source.revision()
			flags := []string{"--encrypt-to=" + recipient, "--full-interval=2s"}
			old := exec.CommandContext(ctx, bin, append([]string{"backup", r.location}, continuous(source, flags...)...)...)
			must(t, old.Start())
			reader := &repository{t: t, location: r.location, flags: []string{"--identity-file", identity}}
			listed := func(rev int64) {
				eventually(t, patience, func() error {
					if parts := get(filepath.Glob(r.location + "/log/*/*"))(t); len(parts) == 0 {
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
				must(t, g.Run(ctx, randomhistory.DeckSize))
				must(t, g.Settle(ctx))
				source.put("/recorded", "")
				want := source.record()
				listed(want.Revision)
				eventually(t, patience, func() error { return reader.checkRestored(want, toRevision(want.Revision), "--accept-unknown-users") })
				return want
			}
			listed(first)
			released := record()
			must(t, old.Process.Signal(syscall.SIGTERM))
			must(t, old.Wait())
			reader.run("backup", "--verify")

			upgraded := source.put("/upgraded", "")
			b := r.backup(source, flags...).await(upgraded) // and has confirmed the release's users before they change
			continued := record()
			b.stop()
			reader.run("backup", "--verify")
			must(t, reader.checkRestored(released, toRevision(released.Revision)))
			oldest := r.list()[0].FromRevision
			revisions, err := compareHistory(reader, continued, fmt.Sprint("--from-full=", oldest))
			if must(t, err); oldest > released.Revision {
				t.Errorf("only %d revisions from %d on were compared, and the release stored through %d", revisions, oldest, released.Revision)
			}
		})
	}
}
