// Package pitr tests continuous backups and point-in-time restores with real processes; see README.md.
package pitr

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

const patience = 2 * time.Minute

var bounds = tc.Bounds{Timeout: patience, Interval: 50 * time.Millisecond}

// cluster is running servers, with a client of all.
type cluster struct {
	*tc.Cluster
	client *clientv3.Client
}

func newCluster(t *testing.T, bin string, size int, args ...string) *cluster {
	c := &cluster{Cluster: tc.New(t, bounds, bin, size, args...)}
	c.Config.DialTimeout = 30 * time.Second
	return c
}

func newBraid(t *testing.T, size int, args ...string) *cluster {
	return newCluster(t, tc.Braid(t), size, args...)
}

func (c *cluster) start() *cluster {
	c.T.Helper()
	c.StartAll().LogIn("root", randomhistory.RootPassword)
	c.client = c.Dial(c.Nodes...)
	return c
}

func (c *cluster) stop() {
	if c.client != nil {
		_ = c.client.Close() // it reports its own cancellation
		c.client = nil
	}
	tc.Must(c.T, c.Kill())
}

// wipe stops the cluster and deletes its data.
func (c *cluster) wipe() {
	c.stop()
	c.Wipe(c.Nodes...)
}

func (c *cluster) put(key, value string, options ...clientv3.OpOption) int64 {
	c.T.Helper()
	return tc.Value(c.client.Put(c.T.Context(), key, value, options...))(c.T).Header.Revision
}

func (c *cluster) revision() int64 {
	c.T.Helper()
	return tc.Value(c.client.Get(c.T.Context(), "/"))(c.T).Header.Revision
}

// expect compares all keys with "key=value ...".
func (c *cluster) expect(want string) {
	c.T.Helper()
	var got []string
	for _, kv := range tc.Value(c.client.Get(c.T.Context(), "", clientv3.WithPrefix()))(c.T).Kvs {
		got = append(got, fmt.Sprintf("%s=%s", kv.Key, kv.Value))
	}
	if strings.Join(got, " ") != want {
		c.T.Fatalf("got %q, want %q", got, want)
	}
}

func (c *cluster) record() randomhistory.Recording {
	c.T.Helper()
	return tc.Value(randomhistory.Record(c.T.Context(), c.client))(c.T)
}

// snapshot saves a snapshot, which commands take in place of a repository.
func (c *cluster) snapshot() *repository {
	stream := tc.Value(c.client.Snapshot(c.T.Context()))(c.T)
	defer stream.Close()
	return &repository{t: c.T, location: c.WriteFile("snapshot", tc.Value(io.ReadAll(stream))(c.T))}
}

// repository is a destination, with what every command needs to reach it.
type repository struct {
	t          *testing.T
	location   string
	flags, env []string
	// bin, if set, replaces the build under test.
	bin string
}

func newRepository(t *testing.T) *repository {
	return &repository{t: t, location: filepath.Join(t.TempDir(), "repository")}
}

func (r *repository) command(name string, args ...string) *tc.Command {
	cmd := bounds.Prepare(r.t, cmp.Or(r.bin, tc.Braid(r.t)), slices.Concat([]string{name, r.location}, r.flags, args)...)
	cmd.Cmd.Env = append([]string{"TMPDIR=" + r.t.TempDir(), "HOME=" + r.t.TempDir()}, r.env...)
	return cmd.Start()
}

func (r *repository) run(name string, args ...string) string {
	r.t.Helper()
	return r.command(name, args...).Text()
}

// refuses expects a command to fail with a message.
func (r *repository) refuses(want, name string, args ...string) {
	r.t.Helper()
	cmd := r.command(name, args...)
	defer time.AfterFunc(patience, func() { _ = cmd.Cmd.Process.Kill() }).Stop() // Wait reports it
	if status := cmd.Wait(); status < 1 || !strings.Contains(cmd.Output(), want) {
		r.t.Fatalf("want a failure with %q, got status %d: %s", want, status, cmd)
	}
}

// refusesRestore also checks that no data directory remains.
func (r *repository) refusesRestore(want string, args ...string) {
	r.t.Helper()
	dir := filepath.Join(r.t.TempDir(), "data")
	r.refuses(want, "restore", append(args, "--data-dir", dir)...)
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		r.t.Fatalf("the failed restore left %s: %v", dir, err)
	}
}

// restore starts a new node on a restore.
func (r *repository) restore(args ...string) *cluster {
	r.t.Helper()
	c := newBraid(r.t, 1)
	r.run("restore", append(args, "--data-dir", c.Nodes[0].DataDir())...)
	return c.start()
}

// expect restores, and compares all keys.
func (r *repository) expect(want string, args ...string) {
	r.t.Helper()
	c := r.restore(args...)
	c.expect(want)
	c.wipe()
}

// checkpoints returns the text of the checkpoints that a running backup has not replaced meanwhile.
func (r *repository) checkpoints() (text string) {
	for _, path := range tc.Value(filepath.Glob(r.location + "/checkpoints/*"))(r.t) {
		data, err := os.ReadFile(path)
		if !errors.Is(err, os.ErrNotExist) {
			text += string(tc.Value(data, err)(r.t))
		}
	}
	return text
}

func toRevision(rev int64) string { return fmt.Sprint("--to-revision=", rev) }

func toTime(at time.Time) string { return "--to-time=" + at.Format(time.RFC3339Nano) }

type restoreRange struct {
	Timeline                 int
	FromRevision, ToRevision int64
	FromTime, ToTime         time.Time
	AfterHole                bool
	FullBackups              []struct{ Revision int64 }
}

func (r *repository) list() []restoreRange {
	r.t.Helper()
	return tc.Parse[struct{ Ranges []restoreRange }](r.t, r.run("restore", "--list", "-o", "json")).Ranges
}

// backup is a running "braid backup --continuous".
type backup struct {
	*tc.Command
	url string // of its metrics
}

func continuous(source *cluster, args ...string) []string {
	return append([]string{"--continuous", "--interval=50ms", "--user=root:" + randomhistory.RootPassword,
		"--endpoints=" + strings.Join(source.Endpoints(), ",")}, args...)
}

func (r *repository) backup(source *cluster, args ...string) *backup {
	t, addr := r.t, tc.FreeAddr(r.t)
	b := &backup{r.command("backup", continuous(source, append(args, "--listen-metrics", addr)...)...), "http://" + addr}
	t.Cleanup(func() {
		if <-b.Exited; t.Failed() { // the test's context has killed it
			t.Log(b)
		}
	})
	return b
}

func (b *backup) awaitMetric(name string, limit time.Duration, good func(float64) bool) {
	b.T.Helper()
	bounds.WithTimeout(limit).Eventually(b.T, "the backup", func(ctx context.Context) error {
		if b.Done() {
			b.T.Fatalf("the backup has exited: %v", b.Cmd.ProcessState)
		}
		return tc.CheckMetric(ctx, b.url, name, good)
	})
}

// await waits until a revision can be restored.
func (b *backup) await(rev int64) *backup {
	b.T.Helper()
	b.awaitMetric("braid_backup_revision", patience, func(v float64) bool { return v >= float64(rev) })
	return b
}

// awaitNow waits until the repository covers the present moment, and returns it.
func (b *backup) awaitNow() time.Time {
	b.T.Helper()
	now := time.Now()
	for covered := false; !covered; {
		waited := time.Since(now)
		b.awaitMetric("braid_backup_age_seconds", patience, func(age float64) bool {
			covered = age < waited.Seconds()
			return covered || waited < patience
		})
		tc.Must(b.T, proc.Wait(b.T.Context(), 20*time.Millisecond))
	}
	return now
}

func (b *backup) signal(sig syscall.Signal) { tc.Must(b.T, b.Cmd.Process.Signal(sig)) }

// exits waits for the end of the process.
func (b *backup) exits(status int, message string) {
	b.T.Helper()
	select {
	case <-b.Exited:
	case <-time.After(patience):
		b.T.Fatal("the backup is still running")
	}
	if b.Cmd.ProcessState.ExitCode() != status || !strings.Contains(b.Output(), message) {
		b.T.Fatalf("the backup ended with %v; want status %d and %q", b.Cmd.ProcessState, status, message)
	}
}

func (b *backup) kill() {
	b.T.Helper()
	b.signal(syscall.SIGKILL)
	b.exits(-1, "")
}

func (b *backup) stop() {
	b.T.Helper()
	b.signal(syscall.SIGTERM)
	b.exits(0, "")
}
