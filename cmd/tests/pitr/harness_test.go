// Package pitr tests continuous backups and point-in-time restores with real processes; see README.md.
package pitr

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	"braid/cmd/tests/randomhistory"
)

const patience = 2 * time.Minute

// get turns an error into a failure of the test: get(f())(t).
func get[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		must(t, err)
		return v
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func long(t *testing.T) {
	if testing.Short() {
		t.Skip("not a short test")
	}
}

// eventually waits until check succeeds.
func eventually(t *testing.T, limit time.Duration, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	var last error
	if proc.Poll(ctx, 50*time.Millisecond, func() (bool, error) { last = check(); return last == nil, nil }) != nil {
		t.Fatalf("after %v: %v", limit, last)
	}
}

// cluster is running servers, with a client of all.
type cluster struct {
	*proc.Cluster
	t      *testing.T
	client *clientv3.Client
}

func newCluster(t *testing.T, bin string, size int, args ...string) *cluster {
	c := &cluster{t: t, Cluster: get(proc.NewCluster(bin, t.TempDir(), size, append(args, "--bcrypt-cost=4")...))(t)}
	t.Cleanup(c.stop)
	return c
}

func newBraid(t *testing.T, size int, args ...string) *cluster {
	return newCluster(t, get(etcdbin.Braid())(t), size, args...)
}

func (c *cluster) start() *cluster {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	must(c.t, c.Start(ctx))
	c.client = get(randomhistory.Store{Endpoints: c.Endpoints()}.Dial(c.t.Context()))(c.t)
	return c
}

func (c *cluster) stop() {
	if c.client != nil {
		_ = c.client.Close() // it reports its own cancellation
		c.client = nil
	}
	must(c.t, c.Kill())
}

// wipe stops the cluster and deletes its data.
func (c *cluster) wipe() {
	c.stop()
	for _, n := range c.Nodes {
		must(c.t, os.RemoveAll(n.DataDir()))
	}
}

func (c *cluster) put(key, value string, options ...clientv3.OpOption) int64 {
	c.t.Helper()
	return get(c.client.Put(c.t.Context(), key, value, options...))(c.t).Header.Revision
}

func (c *cluster) revision() int64 {
	c.t.Helper()
	return get(c.client.Get(c.t.Context(), "/"))(c.t).Header.Revision
}

// expect compares all keys with "key=value ...".
func (c *cluster) expect(want string) {
	c.t.Helper()
	var got []string
	for _, kv := range get(c.client.Get(c.t.Context(), "", clientv3.WithPrefix()))(c.t).Kvs {
		got = append(got, fmt.Sprintf("%s=%s", kv.Key, kv.Value))
	}
	if strings.Join(got, " ") != want {
		c.t.Fatalf("got %q, want %q", got, want)
	}
}

func (c *cluster) record() randomhistory.Recording {
	c.t.Helper()
	return get(randomhistory.Record(c.t.Context(), c.client))(c.t)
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

func (r *repository) command(name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(r.t.Context(), cmp.Or(r.bin, get(etcdbin.Braid())(r.t)), slices.Concat([]string{name, r.location}, r.flags, args)...)
	cmd.Env = append([]string{"TMPDIR=" + r.t.TempDir()}, r.env...)
	return cmd
}

func (r *repository) run(name string, args ...string) string {
	r.t.Helper()
	cmd := r.command(name, args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		r.t.Fatalf("%v: %v\n%s%s", cmd.Args, err, out, &stderr)
	}
	return string(out)
}

// refuses expects a command to fail with a message.
func (r *repository) refuses(want, name string, args ...string) {
	r.t.Helper()
	cmd := r.command(name, args...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	must(r.t, cmd.Start())
	defer time.AfterFunc(patience, func() { _ = cmd.Process.Kill() }).Stop() // Wait reports it
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() < 1 || !strings.Contains(out.String(), want) {
		r.t.Fatalf("%v: %v\n%swant a failure with %q", cmd.Args, err, &out, want)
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
	for _, path := range get(filepath.Glob(r.location + "/checkpoints/*"))(r.t) {
		data, err := os.ReadFile(path)
		if !errors.Is(err, os.ErrNotExist) {
			text += string(get(data, err)(r.t))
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
	var list struct{ Ranges []restoreRange }
	must(r.t, json.Unmarshal([]byte(r.run("restore", "--list", "-o", "json")), &list))
	return list.Ranges
}

// backup is a running "braid backup --continuous".
type backup struct {
	t       *testing.T
	cmd     *exec.Cmd
	logPath string
	metrics string
	exited  chan struct{}
}

func continuous(source *cluster, args ...string) []string {
	return append([]string{"--continuous", "--interval=50ms", "--user=root:" + randomhistory.RootPassword,
		"--endpoints=" + strings.Join(source.Endpoints(), ",")}, args...)
}

func (r *repository) backup(source *cluster, args ...string) *backup {
	t := r.t
	b := &backup{t: t, logPath: filepath.Join(t.TempDir(), "log"), metrics: get(proc.FreeAddrs(1))(t)[0], exited: make(chan struct{})}
	log := get(os.Create(b.logPath))(t)
	defer log.Close()
	b.cmd = r.command("backup", continuous(source, append(args, "--listen-metrics", b.metrics)...)...)
	b.cmd.Stdout, b.cmd.Stderr = log, log
	must(t, b.cmd.Start())
	go func() {
		defer close(b.exited)
		_ = b.cmd.Wait() // the result is in ProcessState
	}()
	t.Cleanup(func() {
		if <-b.exited; t.Failed() { // the test's context has killed it
			t.Logf("log of the backup:\n%s", b.log())
		}
	})
	return b
}

func (b *backup) log() string { return string(get(os.ReadFile(b.logPath))(b.t)) }

func (b *backup) metric(name string) (float64, error) {
	resp, err := (&http.Client{Timeout: patience}).Get("http://" + b.metrics + "/metrics")
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	match := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(name) + ` (.+)$`).FindSubmatch(text)
	if err != nil || match == nil {
		return 0, errors.Join(err, fmt.Errorf("there is no metric %s", name))
	}
	return strconv.ParseFloat(string(match[1]), 64)
}

func (b *backup) awaitMetric(name string, limit time.Duration, good func(float64) bool) {
	b.t.Helper()
	eventually(b.t, limit, func() error {
		select {
		case <-b.exited:
			b.t.Fatalf("the backup has exited: %v", b.cmd.ProcessState)
		default:
		}
		v, err := b.metric(name)
		if err == nil && !good(v) {
			err = fmt.Errorf("%s is %v", name, v)
		}
		return err
	})
}

// await waits until a revision can be restored.
func (b *backup) await(rev int64) *backup {
	b.t.Helper()
	b.awaitMetric("braid_backup_revision", patience, func(v float64) bool { return v >= float64(rev) })
	return b
}

// awaitNow waits until the repository covers the present moment, and returns it.
func (b *backup) awaitNow() time.Time {
	b.t.Helper()
	now := time.Now()
	for covered := false; !covered; {
		waited := time.Since(now)
		b.awaitMetric("braid_backup_age_seconds", patience, func(age float64) bool {
			covered = age < waited.Seconds()
			return covered || waited < patience
		})
		must(b.t, proc.Wait(b.t.Context(), 20*time.Millisecond))
	}
	return now
}

func (b *backup) signal(sig syscall.Signal) { must(b.t, b.cmd.Process.Signal(sig)) }

// exits waits for the end of the process.
func (b *backup) exits(status int, message string) {
	b.t.Helper()
	select {
	case <-b.exited:
	case <-time.After(patience):
		b.t.Fatal("the backup is still running")
	}
	if b.cmd.ProcessState.ExitCode() != status || !strings.Contains(b.log(), message) {
		b.t.Fatalf("the backup ended with %v; want status %d and %q", b.cmd.ProcessState, status, message)
	}
}

func (b *backup) kill() {
	b.t.Helper()
	b.signal(syscall.SIGKILL)
	b.exits(-1, "")
}

func (b *backup) stop() {
	b.t.Helper()
	b.signal(syscall.SIGTERM)
	b.exits(0, "")
}
