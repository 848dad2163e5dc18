package pitr

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

func objects(t *testing.T, r *repository, pattern string) []string {
	t.Helper()
	names := tc.Value(filepath.Glob(filepath.Join(r.location, pattern)))(t)
	if len(names) == 0 {
		t.Fatalf("no object matches %s", pattern)
	}
	return names
}

// newKey returns an identity file and its public key.
func newKey(t *testing.T) (file, recipient string) {
	key := &repository{t: t, location: filepath.Join(t.TempDir(), "key")}
	return key.location, strings.TrimSpace(key.run("backup", "--generate-key"))
}

func TestCompactedSource(t *testing.T) {
	source, r := newBraid(t, 1).start(), newRepository(t)
	before := source.put("k", "before")
	r.backup(source).await(before).kill()
	lost := source.put("k", "lost")
	after := source.put("k", "after")
	tc.Value(source.client.Compact(t.Context(), after))(t)
	b := r.backup(source).await(after)
	b.awaitMetric("braid_backup_last_loss_timestamp_seconds", patience, func(v float64) bool { return v > 0 })
	if ranges := r.list(); len(ranges) != 2 || !ranges[1].AfterHole || !strings.Contains(r.run("restore", "--list"), "(hole)") {
		t.Errorf("listed %+v", ranges)
	}
	r.refusesRestore("in the hole", toRevision(lost))
	r.expect("k=before", toRevision(before))
	r.expect("k=after")

	// The same while it runs: it is paused across a restart, so that the source has sent nothing ahead.
	b.signal(syscall.SIGSTOP)
	source.stop()
	lost = source.start().put("k", "lost")
	after = source.put("k", "again")
	tc.Value(source.client.Compact(t.Context(), after))(t)
	b.signal(syscall.SIGCONT)
	b.await(after)
	r.refusesRestore("in the hole", toRevision(lost))
	r.expect("k=again")
}

func TestRestoredSource(t *testing.T) {
	tc.SkipIfShort(t)
	for _, tt := range []struct {
		name, flag string
		writes     int
		reason     string
	}{
		{"behind", "--keep-revision", 0, "went back"},
		{"overtaken", "--keep-revision", 5, "has other changes than before"},
		{"raised", "--mark-compacted", 1, "was raised"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			source, r := newBraid(t, 1).start(), newRepository(t)
			good := source.put("k", "good")
			b := r.backup(source).await(good)
			bad := source.put("k", "bad")
			b.await(bad).signal(syscall.SIGSTOP)
			source.wipe() // it comes back with the same cluster id
			r.run("restore", toRevision(good), tt.flag, "--data-dir", source.Nodes[0].DataDir())
			source.start()
			want := "k=good"
			for range tt.writes {
				source.put("n", "new")
				want = "k=good n=new"
			}
			b.signal(syscall.SIGCONT)
			b.exits(1, tt.reason)
			r.refuses(tt.reason, "backup", continuous(source)...)

			b = r.backup(source, "--new-timeline")
			bounds.Eventually(t, "a second timeline", func(context.Context) error {
				if ranges := r.list(); len(ranges) != 2 || ranges[1].Timeline != 2 || ranges[1].AfterHole {
					return fmt.Errorf("listed %+v", ranges)
				}
				return nil
			})
			b.stop()
			r.expect(want)
			r.expect("k=bad", "--timeline=1")
			r.expect("k=bad", toRevision(bad))
			if tt.writes == 0 {
				r.refusesRestore("several timelines", toRevision(good))
			}
			// The flag does nothing while the source continues.
			r.backup(source, "--new-timeline").await(source.put("k", "newer")).stop()
			if ranges := r.list(); len(ranges) != 2 {
				t.Errorf("listed %+v", ranges)
			}
		})
	}
}

// The source has the log's last revision, so only the gap behind it shows the restore.
func TestSourceIsRaisedWithoutCompaction(t *testing.T) {
	tc.SkipIfShort(t)
	source, r, oneOff := newBraid(t, 1).start(), newRepository(t), newRepository(t)
	b := r.backup(source).await(source.put("k", "old"))
	oneOff.run("backup", "--endpoints", source.Endpoints()[0])
	source.wipe()
	bounds.Run(t, tc.ExactBumper(t), "restore", oneOff.location, "--bump-revision=1000", "--data-dir", source.Nodes[0].DataDir()).Succeeds()
	raised := source.start().put("n", "new")
	b.exits(1, "skips revision")
	r.refuses("skips revision", "backup", continuous(source)...)
	r.backup(source, "--new-timeline").await(raised).stop()
	r.expect("k=old n=new")
	r.expect("k=old", "--timeline=1")
}

// A raised revision has no changes by which the backup could tell two restores apart.
func TestSourceIsRestoredTwice(t *testing.T) {
	tc.SkipIfShort(t)
	source, old, r := newBraid(t, 1).start(), newRepository(t), newRepository(t)
	good := source.put("k", "good")
	old.backup(source).await(good).await(source.put("k", "bad")).stop()
	source.wipe()
	old.run("restore", "--data-dir", source.Nodes[0].DataDir())
	r.backup(source.start()).await(source.revision()).stop()
	source.wipe()
	old.run("restore", toRevision(good), "--data-dir", source.Nodes[0].DataDir())
	r.refuses("as after a restore", "backup", continuous(source.start())...)
}

// Copies of a repository share their full backup and their positions.
func TestCopiesThatDivergedRestoreDifferentStores(t *testing.T) {
	tc.SkipIfShort(t)
	source, r, other := newBraid(t, 1).start(), newRepository(t), newRepository(t)
	start := source.put("k", "start")
	r.backup(source).await(start).stop()
	tc.Must(t, os.CopyFS(other.location, os.DirFS(r.location)))
	var identities []uint64
	for _, r := range []*repository{r, other} {
		source.wipe()
		r.run("restore", "--keep-revision", "--data-dir", source.Nodes[0].DataDir())
		source.start().put("k", r.location)
		r.backup(source).await(source.put("k", "last")).stop()
		dir := filepath.Join(t.TempDir(), "data")
		r.run("restore", toRevision(start+1), "--data-dir", dir)
		identities = append(identities, tc.Parse[struct{ ID uint64 }](t, string(tc.Value(os.ReadFile(filepath.Join(dir, "restored.json")))(t))).ID)
	}
	if identities[0] == identities[1] {
		t.Errorf("members with different keys would accept each other: %x", identities[0])
	}
}

func TestBacklogOnEtcd(t *testing.T) {
	tc.SkipIfShort(t)
	source, r, work := newCluster(t, tc.Etcd(t), 1, "--unsafe-no-fsync").start(), newRepository(t), t.TempDir()
	start := source.put("k", "0")
	r.backup(source, "--work-dir", work).await(start).stop()
	const backlog = 4000 // too long for a single watch (H11)
	for i := range backlog {
		source.put("k", fmt.Sprint(i+1))
	}
	r.backup(source, "--work-dir", work).await(start + backlog).stop()
	r.expect("k=2500", toRevision(start+2500))
	if left := tc.Value(os.ReadDir(work))(t); len(left) != 1 || !strings.HasPrefix(left[0].Name(), "braid-repository-") {
		t.Errorf("the work directory has %v", left)
	}
}

func TestSourceIsReplaced(t *testing.T) {
	tc.SkipIfShort(t)
	source, r := newBraid(t, 1).start(), newRepository(t)
	b := r.backup(source).await(source.put("k", "old"))
	source.wipe()
	source.Nodes[0].Token = "another"
	for source.start(); source.put("k", "new") < 5; {
	}
	b.exits(1, "another cluster")
	r.expect("k=old")
}

// The other cluster's denials say nothing about the source's users, so the last point must remain restorable.
func TestSourceIsReplacedByClusterThatDenies(t *testing.T) {
	tc.SkipIfShort(t)
	source, r := newCluster(t, tc.Etcd(t), 1).start(), newRepository(t)
	b := r.backup(source).await(source.put("k", "old"))
	b.awaitNow()
	source.wipe()
	source.Nodes[0].Token = "another"
	source.StartAll().EnableAuth("another password")
	b.exits(1, "another cluster")
	r.expect("k=old")
}

// The repository says which cluster is the source, whichever endpoint responds first.
func TestRestartWithEndpointOfAnotherCluster(t *testing.T) {
	tc.SkipIfShort(t)
	source, r := newBraid(t, 1).start(), newRepository(t)
	other := newBraid(t, 1)
	other.Nodes[0].Token = "another"
	other.start()
	andSource := "--endpoints=" + source.Endpoints()[0]
	r.backup(source).await(source.put("k", "old")).stop()

	r.refuses("--new-timeline", "backup", continuous(other)...)
	b := r.backup(other, andSource).await(source.put("k", "new"))
	b.stop()
	if !strings.Contains(b.Output(), "skipping endpoints") {
		t.Errorf("no warning of the other cluster: %s", b)
	}
	r.expect("k=new")

	// A new timeline would back up the other cluster.
	failsWithoutAdvice := func(message string) {
		b := r.backup(other, andSource)
		b.exits(1, message)
		if strings.Contains(b.Output(), "--new-timeline") {
			t.Errorf("suggested a new timeline: %s", b)
		}
	}
	source.EnableAuth("another password")
	failsWithoutAdvice("authentication failed")
	source.wipe()
	failsWithoutAdvice("failed to read the source")

	other.EnableAuth("another password")
	r.refuses("another cluster", "backup", continuous(other)...)
}

func TestTwoWriters(t *testing.T) {
	source, r := newBraid(t, 1).start(), newRepository(t)
	first := r.backup(source).await(source.put("a", "1"))
	r.refuses("--new-timeline", "backup", continuous(newBraid(t, 1).start())...)
	first.await(source.put("b", "2")).signal(syscall.SIGSTOP)
	second := r.backup(source).await(source.put("c", "3"))
	second.awaitNow()
	first.signal(syscall.SIGCONT)
	first.exits(1, "another process has taken over")
	third := r.backup(source)
	second.exits(1, "another process has taken over")
	third.await(source.put("d", "4")).stop()
	r.run("backup", "--verify")
	r.expect("a=1 b=2 c=3 d=4")
}

func TestKeysAndDamage(t *testing.T) {
	source, r := newBraid(t, 1).start(), newRepository(t)
	identity, recipient := newKey(t)
	other, _ := newKey(t)
	b := r.backup(source, "--encrypt-to", recipient).await(source.put("a", "1"))
	b.await(source.put("b", "2")).stop()
	r.refusesRestore("--identity-file")
	r.refusesRestore("wrong key", "--identity-file", other)
	r.refuses("wrong key", "backup", "--verify", "--identity-file", other)
	r.refuses("wrong key: none was given, and the repository is encrypted; pass --encrypt-to with the public keys from your own records", "backup", continuous(source)...)
	r.refuses("add --continuous", "backup", "--endpoints", source.Endpoints()[0])
	r.flags = []string{"--identity-file", identity}
	r.expect("a=1 b=2")

	parts := objects(t, r, "log/*/*")
	newest := parts[len(parts)-1]
	for _, name := range append(objects(t, r, "full/*/*"), newest) {
		data := tc.Value(os.ReadFile(name))(t)
		tc.Must(t, os.Remove(name))
		r.refusesRestore(filepath.Base(name))
		data[len(data)-1] ^= 1
		tc.Must(t, os.WriteFile(name, data, 0o600))
		r.refusesRestore(filepath.Base(name))
		r.refuses(filepath.Base(name), "backup", "--verify")
		data[len(data)-1] ^= 1
		tc.Must(t, os.WriteFile(name, data, 0o600))
	}

	// A running backup notices the loss, and makes the newest state restorable again.
	tc.Must(t, os.Remove(newest))
	b = r.backup(source)
	bounds.Eventually(t, "a second full backup", func(context.Context) error {
		if ranges := r.list(); len(ranges[0].FullBackups) < 2 {
			return fmt.Errorf("listed %+v", ranges)
		}
		return nil
	})
	b.stop()
	r.expect("a=1 b=2")

	for _, name := range objects(t, r, "checkpoints/*") {
		tc.Must(t, os.Remove(name))
	}
	r.refusesRestore("has no checkpoint")
	r.refuses("has no checkpoint", "backup", continuous(source)...)
}

func TestTimeWhileTheBackupWasStopped(t *testing.T) {
	tc.SkipIfShort(t)
	source, r := newBraid(t, 1).start(), newRepository(t)
	r.backup(source).await(source.put("k", "1")).stop()
	source.put("k", "2")
	tc.Must(t, proc.Wait(t.Context(), 5100*time.Millisecond)) // longer than a restore tolerates
	unseen := time.Now()
	r.backup(source).await(source.revision()).stop()
	r.refusesRestore("is unknown", toTime(unseen))
}

func TestWrongUse(t *testing.T) {
	source, r := newBraid(t, 1).start(), newRepository(t)
	r.refusesRestore("there is none at", "--list")
	r.refusesRestore("exclude each other", "--to-revision=1", "--to-time=2030-01-01T00:00:00Z")
	r.refusesRestore("must be at least 1", "--to-revision=0")
	r.refusesRestore("a zone", "--to-time=2030-01-01T00:00:00")
	r.refusesRestore("a zone", "--to-time=")
	r.refusesRestore("excludes", "--keep-revision", "--bump-revision=5")
	r.refuses("needs --continuous", "backup", "--retention=1h")
	r.refuses("must not be negative", "backup", continuous(source, "--retention=-1h")...)
	r.refuses("work directory", "backup", continuous(source, "--work-dir", r.location)...)
	r.refuses("--listen-metrics", "backup", continuous(source, "--listen-metrics", source.Endpoints()[0])...)

	identity, recipient := newKey(t)
	source.put("k", "v")
	r.run("backup", "--endpoints", source.Endpoints()[0], "--encrypt-to", recipient)
	r.refuses("not the repository of a continuous backup", "backup", continuous(source)...)
	r.refusesRestore("there is none at", "--to-revision=2")
	r.refusesRestore("--identity-file")
	r.expect("k=v", "--identity-file", identity)

	source.stop()
	newRepository(t).refuses("failed to read the source", "backup", continuous(source)...)
}
