package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

func braidCluster(t *testing.T, size int) *tc.Cluster {
	t.Helper()
	if !isBraid(t) {
		t.Skip("the files are braid's")
	}
	return tc.New(t, bounds, tc.Braid(t), size)
}

func checkValue(t *testing.T, n *proc.Node, key, want string) {
	t.Helper()
	if got := etcdctl(t, n, "get", key, "--print-value-only"); got != want+"\n" {
		t.Errorf("%s has %s=%q, want %q", n.DataDir(), key, got, want)
	}
}

// awaitDataLoss waits until a member says that it is not ready because its data was deleted.
func awaitDataLoss(t *testing.T, n *proc.Node) {
	t.Helper()
	bounds.Eventually(t, "noticing the deletion", func(ctx context.Context) error {
		tc.Must(t, n.CheckRunning())
		page, err := tc.Fetch(ctx, nil, n.ClientURL()+"/readyz")
		if !strings.Contains(page, "was deleted while in use") {
			return errors.Join(fmt.Errorf("/readyz says %q", page), err)
		}
		return nil
	})
}

func TestRestoreIntoPathOfRunningMember(t *testing.T) {
	t.Parallel()
	c := braidCluster(t, 1).StartAll()
	n := c.Nodes[0]
	snapshot, aside := filepath.Join(c.Dir, "snapshot.db"), n.DataDir()+".old"
	etcdctl(t, n, "put", "k", "saved")
	etcdctl(t, n, "snapshot", "save", snapshot)
	tc.Must(t, os.Rename(n.DataDir(), aside))
	etcdctl(t, n, "snapshot", "save", snapshot+".again")
	if _, err := os.Stat(n.DataDir()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the member has made its old path again: %v", err)
	}
	bounds.Run(t, c.Bin, "restore", snapshot, "--data-dir="+n.DataDir()).Succeeds()
	for range 3 { // the log needs new files
		tc.Must(t, tc.ErrOf(c.Client(n).Put(bounds.Context(t), "large", strings.Repeat("x", 1<<20))))
	}
	etcdctl(t, n, "put", "k", "written after the move")
	c.StopNodes(n)
	if _, err := os.Stat(filepath.Join(n.DataDir(), "braid.reserve")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the old member has put its reserve into the restored directory: %v", err)
	}

	c.StartNodes(n)
	checkValue(t, n, "k", "saved")
	c.StopNodes(n)
	n.Data = aside
	c.StartNodes(n)
	checkValue(t, n, "k", "written after the move")
}

// fuse-overlayfs reports wrong counts of links, and changes inode numbers.
func TestLinkedCopiesOnOverlay(t *testing.T) {
	t.Parallel()
	c := braidCluster(t, 1)
	n := c.Nodes[0]
	merged := mountOverlay(t)
	n.Data = filepath.Join(merged, "data")
	c.StartAll()
	for i := range 4 {
		etcdctl(t, n, "put", "k", fmt.Sprint(i))
		copied := filepath.Join(merged, "copy")
		// It fails if the member renames a file meanwhile.
		bounds.Eventually(t, "copying", func(ctx context.Context) error {
			return errors.Join(exec.CommandContext(ctx, "cp", "-al", n.DataDir(), copied).Run(), os.RemoveAll(copied))
		})
	}
	etcdctl(t, n, "put", "k", "last")
	c.StopNodes(n)
	c.StartNodes(n)
	checkValue(t, n, "k", "last")
	c.StopNodes(n)
}

func mountOverlay(t *testing.T) (merged string) {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"lower", "upper", "work", "merged"} {
		tc.Must(t, os.Mkdir(filepath.Join(dir, name), 0o700))
	}
	merged = filepath.Join(dir, "merged")
	options := fmt.Sprintf("lowerdir=%[1]s/lower,upperdir=%[1]s/upper,workdir=%[1]s/work", dir)
	if os.Getuid() != 0 {
		t.Skip("mounting needs root")
	}
	out, err := exec.Command("fuse-overlayfs", "-o", options, merged).CombinedOutput()
	if err != nil {
		t.Skipf("mounting an overlay: %v: %s", err, out)
	}
	t.Cleanup(func() { tc.Must(t, syscall.Unmount(merged, syscall.MNT_DETACH)) })
	return merged
}

func TestClientsLeaveMemberWithoutData(t *testing.T) {
	t.Parallel()
	c := braidCluster(t, 3).StartAll()
	lost := c.Nodes[0]
	if lost == c.Leader() {
		lost = c.Nodes[1]
	}
	ctx, everywhere := bounds.Context(t), c.Dial(c.Nodes...)
	bound := c.Client(lost).Watch(clientv3.WithRequireLeader(ctx), "k", clientv3.WithCreatedNotify())
	<-bound
	// This client starts at the lost member, and knows the others.
	moving := c.Dial(lost)
	resumed := moving.Watch(ctx, "k", clientv3.WithCreatedNotify())
	<-resumed
	moving.SetEndpoints(tc.URLs(c.Nodes...)...)

	bounds.Eventually(t, "deleting", func(context.Context) error { return os.RemoveAll(lost.DataDir()) })
	awaitDataLoss(t, lost)
	if ended := <-bound; !errors.Is(ended.Err(), rpctypes.ErrNoLeader) {
		t.Fatalf("the watch that requires a leader got %+v (%v)", ended, ended.Err())
	}
	const puts = 30
	for i := range puts {
		tc.Must(t, tc.ErrOf(everywhere.Put(ctx, "k", fmt.Sprint(i))))
	}
	for events := 0; events < puts; {
		resp, open := <-resumed
		if !open {
			t.Fatalf("the other watch got %d of %d events", events, puts)
		}
		events += len(resp.Events)
	}
	bounds.Run(t, tc.Value(etcdbin.Etcdctl())(t), "--endpoints="+lost.Endpoint(), "--command-timeout=1s", "endpoint", "health").Exits(1)
	etcdctl(t, lost, "endpoint", "status")
}

func TestDeletedFiles(t *testing.T) {
	t.Parallel()
	for _, pattern := range []string{"state/*.sst", "state/MANIFEST-*", "identity.json"} {
		t.Run(pattern, func(t *testing.T) {
			t.Parallel()
			c := braidCluster(t, 1).StartAll()
			n := c.Nodes[0]
			etcdctl(t, n, "put", "k", "in a table")
			c.StopNodes(n)
			c.StartNodes(n)
			checkValue(t, n, "k", "in a table")
			for _, path := range tc.Value(filepath.Glob(filepath.Join(n.DataDir(), pattern)))(t) {
				tc.Must(t, os.Remove(path))
			}
			awaitDataLoss(t, n)
			c.Braid(append([]string{"doctor"}, c.ConnectFlags(n)...)...).Exits(4, "CRITICAL data-deleted")
			snapshot := filepath.Join(c.Dir, "snapshot.db")
			etcdctl(t, n, "snapshot", "save", snapshot)
			if !strings.Contains(string(tc.Value(os.ReadFile(snapshot))(t)), "in a table") {
				t.Error("the snapshot lacks the value")
			}
		})
	}
}
