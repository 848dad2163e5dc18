// Package process tests the binary as a user meets it: started with flags, spoken to by etcdctl,
// killed, stopped, started wrongly, and run out of disk.
//
// BRAID_BIN names the binary; without it braid is built from the repository. With BRAID_BIN set to
// an etcd the tests of what both promise run as well, and the rest is skipped.
package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	waitMax = 2 * time.Minute
	// readySoon is what a user is ready to wait for an empty store.
	readySoon = 5 * time.Second
)

var bounds = tc.Bounds{Timeout: waitMax, Interval: 50 * time.Millisecond, Command: waitMax}

var regionArgs = []string{"--region-split-keys=b,d,f,h,j,l"}

// isBraid says whether the program under test is braid; tests of what etcd does otherwise need it.
func isBraid(t *testing.T) bool {
	t.Helper()
	return strings.Contains(strings.ToLower(bounds.Run(t, tc.Braid(t), "--version").Text()), "braid")
}

// cluster starts size nodes; they end with the test.
func cluster(t *testing.T, size int, args ...string) *proc.Cluster {
	t.Helper()
	if isBraid(t) {
		args = append(args, regionArgs...)
	}
	return tc.New(t, bounds, tc.Braid(t), size, args...).StartAll().Cluster
}

// node prepares one node without starting it.
func node(t *testing.T, change func(*proc.Config)) *proc.Node {
	t.Helper()
	n := tc.New(t, bounds, tc.Braid(t), 0).NewNode()
	tc.Must(t, os.Mkdir(n.Dir, 0o755))
	n.Args = nil // only the flags that a user needs
	if change != nil {
		change(&n.Config)
	}
	return n
}

func start(t *testing.T, start func(context.Context) error) {
	t.Helper()
	tc.Must(t, start(bounds.Context(t)))
}

func client(t *testing.T, endpoints ...string) *clientv3.Client {
	t.Helper()
	return tc.Dial(t, clientv3.Config{Endpoints: endpoints, DialTimeout: waitMax})
}

func etcdctl(t *testing.T, n *proc.Node, args ...string) string {
	t.Helper()
	cmd := bounds.Run(t, tc.Value(etcdbin.Etcdctl())(t), append([]string{"--endpoints=" + n.Endpoint(), "--dial-timeout=1m", "--command-timeout=1m"}, args...)...)
	return cmd.Text() + cmd.Stderr()
}

// awaitPut repeats a put through an election.
func awaitPut(t *testing.T, interval time.Duration, c *clientv3.Client, key, value string) {
	t.Helper()
	tc.Bounds{Timeout: waitMax, Interval: interval, Attempt: 3 * time.Second}.Eventually(t, "putting "+key, func(ctx context.Context) error {
		return tc.ErrOf(c.Put(ctx, key, value))
	})
}

func TestStartPutGet(t *testing.T) {
	c := cluster(t, 1)
	n := c.Nodes[0]
	if out := etcdctl(t, n, "put", "k1", "v1"); out != "OK\n" {
		t.Errorf("put says %q", out)
	}
	if out := etcdctl(t, n, "get", "k1"); out != "k1\nv1\n" {
		t.Errorf("get says %q", out)
	}
	etcdctl(t, n, "put", "a1", "w1")
	if out := etcdctl(t, n, "get", "", "--from-key"); out != "a1\nw1\nk1\nv1\n" {
		t.Errorf("get of all says %q", out)
	}
	if out := etcdctl(t, n, "endpoint", "status", "-w", "fields"); !strings.Contains(out, `"Revision" : 3`) {
		t.Errorf("status says %s", out)
	}
	if out := etcdctl(t, n, "endpoint", "health"); !strings.Contains(out, "is healthy") {
		t.Errorf("health says %s", out)
	}
}

func TestReadySoon(t *testing.T) {
	tc.SkipIfShort(t)
	n := node(t, nil)
	tc.Must(t, n.Start(tc.Within(t, readySoon)))
}

// TestKillKeepsData kills again and again in the middle of writes: what was acknowledged is there,
// at its revision, and the next revision goes on from it.
func TestKillKeepsData(t *testing.T) {
	n := cluster(t, 1).Nodes[0]
	acked := map[string]int64{}
	letters := "aceghik" // one region each
	for round := range 4 {
		c := client(t, n.Endpoint())
		ctx, killed := context.WithCancel(bounds.Context(t))
		var killer sync.WaitGroup
		for i := 0; ; i++ {
			if i == 100 {
				killer.Go(func() {
					defer killed()
					if err := errors.Join(proc.Wait(ctx, 20*time.Millisecond), n.Kill()); err != nil {
						t.Error(err)
					}
				})
			}
			key := fmt.Sprintf("%c%d-%d", letters[i%len(letters)], round, i)
			resp, err := c.Put(ctx, key, "v"+key)
			if ctx.Err() != nil && err != nil {
				break
			} else if err != nil {
				continue
			}
			acked[key] = resp.Header.Revision
		}
		killer.Wait()
		killed()
		start(t, n.Start)
		c = client(t, n.Endpoint())
		resp, err := c.Get(bounds.Context(t), "\x00", clientv3.WithFromKey())
		tc.Must(t, err)
		found := map[string]*int64{}
		highest := int64(1)
		for _, kv := range resp.Kvs {
			found[string(kv.Key)] = &kv.ModRevision
			highest = max(highest, kv.ModRevision)
			if string(kv.Value) != "v"+string(kv.Key) {
				t.Fatalf("%s has the value %q", kv.Key, kv.Value)
			}
		}
		if resp.Header.Revision != highest {
			t.Fatalf("the store is at revision %d, its newest key at %d", resp.Header.Revision, highest)
		}
		// Keys are never overwritten here, so every revision is one key: dense means as many.
		if int64(len(resp.Kvs)) != highest-1 {
			t.Fatalf("%d keys by revision %d", len(resp.Kvs), highest)
		}
		for key, rev := range acked {
			if found[key] == nil || *found[key] != rev {
				t.Fatalf("%s was acknowledged at revision %d, found at %v", key, rev, found[key])
			}
		}
		if len(acked) < 20*(round+1) {
			t.Fatalf("only %d writes acknowledged, this proves nothing", len(acked))
		}
	}
}

// fails expects the node to exit by itself with status 1 and one clear line that contains all of
// want, ready never said.
func fails(t *testing.T, n *proc.Node, want ...string) {
	t.Helper()
	tc.Must(t, n.Launch())
	code, err := n.ExitCode(bounds.Context(t))
	if err != nil {
		t.Fatalf("%v\n%s", err, n.LogTail())
	}
	log := n.LogTail()
	if code != 1 {
		t.Errorf("exit status %d, want 1:\n%s", code, log)
	}
	if strings.Contains(log, "goroutine ") || strings.Contains(log, "panic") {
		t.Errorf("a crash is not a message:\n%s", log)
	}
	lines := strings.Split(strings.TrimSpace(log), "\n")
	last := lines[len(lines)-1]
	for _, w := range want {
		if !strings.Contains(last, w) {
			t.Errorf("the last line does not say %q:\n%s", w, log)
		}
	}
}

func TestPortInUse(t *testing.T) {
	if !isBraid(t) {
		t.Skip("etcd's message is its own")
	}
	for name, which := range map[string]func(*proc.Config) string{
		"client": func(c *proc.Config) string { return c.Client },
		"peer":   func(c *proc.Config) string { return c.Peer },
	} {
		t.Run(name, func(t *testing.T) {
			var addr string
			n := node(t, func(c *proc.Config) { addr = which(c) })
			l, err := net.Listen("tcp", addr)
			tc.Must(t, err)
			defer l.Close()
			_, port, _ := net.SplitHostPort(addr)
			fails(t, n, port, "address already in use")
		})
	}
}

// TestUnwritableDir: root may write anywhere, so a file in the way of the directory stands for a
// missing permission too.
func TestUnwritableDir(t *testing.T) {
	if !isBraid(t) {
		t.Skip("etcd's message is its own")
	}
	t.Run("file in the way", func(t *testing.T) {
		n := node(t, nil)
		tc.Must(t, os.WriteFile(n.DataDir(), nil, 0o644))
		fails(t, n, n.DataDir())
	})
	t.Run("read-only file system", func(t *testing.T) {
		n := node(t, nil)
		mount(t, n.DataDir(), "ro,size=1m")
		fails(t, n, "mount the file system of "+n.DataDir()+" for writing")
	})
	t.Run("no inodes", func(t *testing.T) {
		n := node(t, nil)
		mount(t, n.DataDir(), "size=256m,nr_inodes=3")
		fails(t, n, "out of inodes")
	})
}

// mount puts a tmpfs on dir, which needs root.
func mount(t *testing.T, dir, options string) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("mounting needs root")
	}
	tc.Must(t, os.MkdirAll(dir, 0o755))
	flags := uintptr(0)
	if rest, ok := strings.CutPrefix(options, "ro,"); ok {
		flags, options = syscall.MS_RDONLY, rest
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", flags, options); errors.Is(err, syscall.EPERM) {
		t.Skip("mounting is not allowed here")
	} else if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

// TestWrongCluster starts a node with another cluster's flags, which it ignores, and on files that are not its own.
func TestWrongCluster(t *testing.T) {
	if !isBraid(t) {
		t.Skip("the files are braid's")
	}
	n := node(t, nil)
	start(t, n.Start)
	tc.Must(t, n.Term(bounds.Context(t)))
	t.Run("token", func(t *testing.T) {
		cfg := n.Config
		cfg.Token = "another-cluster"
		again := proc.New(cfg)
		start(t, again.Start)
		tc.Must(t, again.Term(bounds.Context(t)))
	})
	t.Run("foreign files", func(t *testing.T) {
		n := node(t, nil)
		tc.Must(t, os.MkdirAll(filepath.Join(n.DataDir(), "member"), 0o755))
		fails(t, n, n.DataDir())
	})
	t.Run("damaged identity", func(t *testing.T) {
		if err := filepath.WalkDir(n.DataDir(), func(path string, d os.DirEntry, err error) error {
			if err == nil && d.Name() == "identity.json" {
				return os.WriteFile(path, []byte("{"), 0o644)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
		fails(t, proc.New(n.Config), "identity")
	})
}

func TestUnknownFlag(t *testing.T) {
	n := node(t, func(c *proc.Config) { c.Args = []string{"--lisen-client-urls=http://127.0.0.1:1"} })
	tc.Must(t, n.Launch())
	code, err := n.ExitCode(bounds.Context(t))
	tc.Must(t, err)
	if code != 2 {
		t.Errorf("exit status %d, want 2:\n%s", code, n.LogTail())
	}
	if isBraid(t) && !strings.Contains(n.LogTail(), "listen-client-urls") {
		t.Errorf("no hint at the flag that was meant:\n%s", n.LogTail())
	}
}

// TestTermination: SIGTERM ends the process by the same signal, as etcd's does, and the
// data is there after it.
func TestTermination(t *testing.T) {
	n := cluster(t, 1).Nodes[0]
	etcdctl(t, n, "put", "k", "v")
	tc.Must(t, n.Term(bounds.Context(t)))
	if code, err := n.ExitCode(t.Context()); err != nil || (code != -1 && code != 0 && code != 143) {
		t.Errorf("exit status %d (%v):\n%s", code, err, n.LogTail())
	}
	if (isBraid(t) && strings.Contains(n.LogTail(), `"level":"error"`)) || strings.Contains(n.LogTail(), "goroutine ") {
		t.Errorf("a clean stop logs errors:\n%s", n.LogTail())
	}
	start(t, n.Start)
	if out := etcdctl(t, n, "get", "k"); out != "k\nv\n" {
		t.Errorf("after the restart get says %q", out)
	}
}

// TestOneOfThreeKilled: each node in turn is killed; writes to all regions go on,
// and the node comes back to the same data.
func TestOneOfThreeKilled(t *testing.T) {
	c := cluster(t, 3)
	written := 0
	for i, victim := range c.Nodes {
		tc.Must(t, victim.Kill())
		var others []string
		for _, n := range c.Nodes {
			if n != victim {
				others = append(others, n.Endpoint())
			}
		}
		cl := client(t, others...)
		for _, letter := range "aceghik" {
			key := fmt.Sprintf("%c%d", letter, i)
			awaitPut(t, 100*time.Millisecond, cl, key, "v")
			written++
		}
		start(t, victim.Start)
		resp, err := client(t, victim.Endpoint()).Get(bounds.Context(t), "\x00", clientv3.WithFromKey(), clientv3.WithCountOnly())
		if err != nil {
			t.Fatalf("%s after its restart: %v", victim.Name, err)
		}
		if resp.Count != int64(written) {
			t.Fatalf("%s shows %d keys of %d after its restart", victim.Name, resp.Count, written)
		}
	}
}

// TestNoQuorum: with two of three nodes gone, writes and linearizable reads fail in bounded time
// with etcd's errors, serializable reads are served; when the nodes are back all goes on.
func TestNoQuorum(t *testing.T) {
	tc.SkipIfShort(t)
	c := cluster(t, 3)
	last := c.Nodes[2]
	all := client(t, c.Endpoints()...)
	for _, key := range []string{"a", "k"} {
		tc.Must(t, tc.ErrOf(all.Put(bounds.Context(t), key, "v")))
	}
	// A linearizable read through the last node: now it has the data itself.
	cl := client(t, last.Endpoint())
	tc.Must(t, tc.ErrOf(cl.Get(bounds.Context(t), "\x00", clientv3.WithFromKey())))
	for _, n := range c.Nodes[:2] {
		tc.Must(t, n.Kill())
	}

	// etcd's own bound: 5 s + 2 election timeouts.
	const bound = 10 * time.Second
	kv := pb.NewKVClient(cl.ActiveConnection())
	for name, call := range map[string]func(ctx context.Context) error{
		"put": func(ctx context.Context) error {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: []byte("w")})
			return err
		},
		"read": func(ctx context.Context) error {
			_, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a")})
			return err
		},
	} {
		from := time.Now()
		err := call(tc.Within(t, 2*bound))
		took := time.Since(from)
		s := status.Convert(err)
		if s.Code() != codes.Unavailable || !strings.HasPrefix(s.Message(), "etcdserver: ") {
			t.Errorf("%s without quorum: %v after %s, want one of etcd's Unavailable errors", name, err, took)
		}
		if took > bound {
			t.Errorf("%s without quorum took %s", name, took)
		}
	}
	for _, key := range []string{"a", "k"} {
		resp, err := cl.Get(bounds.Context(t), key, clientv3.WithSerializable())
		if err != nil || len(resp.Kvs) != 1 {
			t.Errorf("serializable read of %s without quorum: %v %v", key, resp, err)
		}
	}

	for _, n := range c.Nodes[:2] {
		start(t, n.Start)
	}
	awaitPut(t, 200*time.Millisecond, all, "k", "w")
}
