package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"braid/cmd/internal/base/config"
)

func (n *testNode) requireStartError(want string) {
	n.t.Helper()
	if err := n.tryStart(within(n.t)); err == nil || !strings.Contains(err.Error(), want) {
		n.t.Fatalf("start: %v, want an error with %q", err, want)
	}
}

// RKE2 keeps its configuration in the data directory, and omits the initial-* keys after the first start.
func TestRKE2Layout(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	n := c.nodes[0]
	dir := n.cfg.DataDir
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, 0o755), os.WriteFile(filepath.Join(dir, "config"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	c.start(n)
	n.put("k", "v")
	c.stop(n)
	n.cfg.InitialCluster, n.cfg.InitialAdvertisePeerURLs = nil, nil
	n.cfg.Fill()
	c.start(n)
	if got, urls := n.get("k"), n.n.table().Members[0].PeerURLs; got != "v" || urls[0] != n.cfg.ListenPeerURLs[0].String() {
		t.Errorf("value %q, peer URLs %v", got, urls)
	}
	for name, want := range map[string]os.FileMode{".": 0o755, "config": 0o600, "state": 0o700, "wal": 0o700} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v; want mode %v", name, info, err, want)
		}
	}
}

func TestWALDir(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	disk := t.TempDir()
	c := newCluster(t, 2, func(c *config.Config) { c.WALDir = filepath.Join(disk, c.Name) })
	n := c.nodes[0]
	c.start(c.nodes...)
	n.put("k", "v")
	c.stop(n)
	original, moved := n.cfg.WALDir, filepath.Join(disk, "moved")
	n.cfg.WALDir = moved
	n.requireStartError("not in --wal-dir")
	if err := os.Rename(original, moved); err != nil {
		t.Fatal(err)
	}
	n.cfg.WALDir = original
	n.requireStartError("failed to find the WAL")
	n.cfg.WALDir = ""
	n.requireStartError("is gone")
	n.cfg.WALDir = moved
	c.start(n)
	if got := n.get("k"); got != "v" {
		t.Errorf("after the move: %q", got)
	}
	c.stop(c.nodes...)
	n.cfg.ForceNewCluster = true
	c.start(n)
	if wals, _ := filepath.Glob(filepath.Join(moved, "*", "LOCK")); n.get("k") != "v" || len(wals) != 2 {
		t.Errorf("after recovery: value %q, WALs %v; want the old WAL and a new one", n.get("k"), wals)
	}
}

func TestDiscoveryService(t *testing.T) {
	if testing.Short() {
		t.Skip("starts clusters")
	}
	t.Parallel()
	service := newCluster(t, 1)
	service.start(service.nodes...)
	c := newCluster(t, 4, func(c *config.Config) {
		c.InitialCluster = nil
		c.Discovery = config.Discovery{Token: "t", Endpoints: urlStrings(service.nodes[0].cfg.AdvertiseClientURLs), DialTimeout: patience}
	})
	founders, extra := c.nodes[:3], c.nodes[3]
	extra.requireStartError("/_etcd/registry/t/_config/size")
	service.nodes[0].put("/_etcd/registry/t/_config/size", "3")
	c.start(founders...)
	founders[0].put("k", "v")
	extra.requireStartError("cluster is full")
	service.stop(service.nodes...)
	c.restart(founders[1])
	if got := founders[1].get("k"); got != "v" {
		t.Errorf("got %q", got)
	}
}

func TestTokenOutlivesIssuer(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.start(c.nodes...)
	ctx, issuer := within(t), c.nodes[0]
	c.enableAuth(ctx)
	var token string
	// An announcement can time out on a stalled machine. Owner looks only at the node's own tokens.
	c.eventually("another member has a new token", func() bool {
		resp, err := pb.NewAuthClient(issuer.conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "pw"})
		token = resp.GetToken()
		user, _ := c.nodes[1].n.users.Owner(ctx, token, 0)
		return err == nil && user == "root"
	})
	accepts := func(n *testNode) {
		c.eventually(fmt.Sprint("the token is accepted by node ", n.i), func() bool {
			_, err := n.kv.Put(metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token), &pb.PutRequest{Key: []byte("k")})
			return err == nil
		})
	}
	c.stop(issuer)
	accepts(c.nodes[1])
	accepts(c.nodes[2])
	c.start(issuer)
	accepts(issuer)
}
