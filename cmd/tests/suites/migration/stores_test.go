package migration

import (
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	bulkPrefix   = "/bulk/"
	fillTxnBytes = 1 << 20
	fillTxnOps   = 128
)

// store is a cluster of three, with a client that bypasses the proxy.
type store struct {
	*proc.Cluster
	client *clientv3.Client
}

func newStore(t *testing.T, binary func() (string, error), dir string) *store {
	bin, err := binary()
	tc.Must(t, err)
	// An idle watch resumes from its last progress notification, so these must outpace compaction.
	cluster, err := proc.NewCluster(bin, dir, 3, "--quota-backend-bytes=17179869184", "--watch-progress-notify-interval="+(*compaction/5).String())
	tc.Must(t, err)
	t.Cleanup(func() { tc.Must(t, cluster.Kill()) })
	return &store{cluster, connect(t, cluster.Endpoints()...)}
}

func connect(t *testing.T, endpoints ...string) *clientv3.Client {
	return tc.Dial(t, clientv3.Config{Endpoints: endpoints})
}

// start runs the nodes with additional flags, which a later start does not repeat.
func (s *store) start(t *testing.T, flags ...string) {
	common := s.Nodes[0].Args
	for _, n := range s.Nodes {
		n.Args = append(flags[:len(flags):len(flags)], common...)
		tc.Must(t, n.Launch())
		n.Args = common
	}
	ctx := bounds().Context(t)
	for _, n := range s.Nodes {
		tc.Must(t, n.WaitReady(ctx))
	}
}

func (s *store) urls() string { return "http://" + strings.Join(s.Endpoints(), ",http://") }

func bulkKeys() int { return *mib << 20 / *valueBytes }

// startEtcd fills an etcd without syncing and with a short Raft log in memory, and restarts it with the defaults.
func startEtcd(t *testing.T, dir string) *store {
	s, started := newStore(t, etcdbin.Etcd, filepath.Join(dir, "etcd")), time.Now()
	s.start(t, "--unsafe-no-fsync", "--snapshot-count=100", "--snapshot-catchup-entries=200", "--election-timeout=5000")
	ctx := bounds().Context(t)
	var g errgroup.Group
	g.SetLimit(4)
	step := min(fillTxnBytes / *valueBytes, fillTxnOps)
	for first := 0; first < bulkKeys(); first += step {
		g.Go(func() error {
			var puts []clientv3.Op
			value := make([]byte, *valueBytes)
			for i := first; i < min(first+step, bulkKeys()); i++ {
				rand.Read(value)
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("%s%09d", bulkPrefix, i), string(value)))
			}
			// A stalled disk times requests out; repeating them is harmless.
			return proc.Poll(ctx, time.Second, func() (bool, error) {
				_, err := s.client.Txn(ctx).Then(puts...).Commit()
				if err != nil {
					t.Logf("filling etcd: %v", err)
				}
				return err == nil, nil
			})
		})
	}
	tc.Must(t, g.Wait())
	for _, n := range s.Nodes {
		tc.Must(t, n.Term(ctx))
	}
	s.start(t)
	status, err := s.client.Status(ctx, s.Nodes[0].Endpoint())
	tc.Must(t, err)
	t.Logf("etcd %s: %d keys in a database of %d MiB, after %.0f s", status.Version, bulkKeys(), status.DbSize>>20, time.Since(started).Seconds())
	return s
}

// standby starts a subcommand of braid standby.
func (s *store) standby(t *testing.T, args ...string) *tc.Command {
	return bounds().Run(t, s.Nodes[0].Bin, append(append([]string{"standby"}, args...), "--endpoints="+s.urls())...)
}

// awaitPhase waits until the standby is in a phase, and at most a second behind.
func (s *store) awaitPhase(t *testing.T, phase string) {
	t.Helper()
	bounds().Eventually(t, "the phase "+phase, func(context.Context) error {
		for _, n := range s.Nodes {
			tc.Must(t, n.CheckRunning())
		}
		var status tc.StandbyStatus
		cmd := s.standby(t, "status", "-o", "json")
		if err := cmd.Decode(&status); err != nil {
			return err
		}
		if status.Phase == "failed" {
			t.Fatalf("the standby failed: %s", status.Problem)
		}
		if status.Phase != phase || phase == "following" && status.LagSeconds > 1 {
			return fmt.Errorf("%+v", status)
		}
		return tc.ErrOf(cmd.Result())
	})
}
