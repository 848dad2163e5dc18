package pitr

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// startGRPCProxy returns the address of etcd's proxy in front of a cluster.
func startGRPCProxy(source *cluster, args ...string) string {
	t, addr := source.T, tc.FreeAddr(source.T)
	bounds.Run(t, tc.Etcd(t), append([]string{"grpc-proxy", "start", "--endpoints=" + source.Endpoints()[0],
		"--listen-addr=" + addr, "--advertise-client-url=" + addr, "--data-dir=" + t.TempDir()}, args...)...)
	client := tc.Dial(t, clientv3.Config{Endpoints: []string{addr}})
	bounds.Eventually(t, "the proxy", func(ctx context.Context) error { return tc.ErrOf(client.Get(ctx, "k")) })
	return addr
}

// A proxy with a namespace strips it from events, and not from snapshots. That must be noticed whatever the keys are.
func TestNamespaceProxyIsRefused(t *testing.T) {
	const want = "proxy with a key namespace"
	for name, write := range map[string]func(*cluster){
		"empty":  func(*cluster) {},
		"update": func(c *cluster) { c.put("t/k", "old") },
	} {
		t.Run(name, func(t *testing.T) {
			source := newCluster(t, tc.Etcd(t), 1).start()
			write(source)
			proxy := startGRPCProxy(source, "--namespace=t/")
			t.Run("backup", func(t *testing.T) {
				newRepository(t).refuses(want, "backup", "--continuous", "--endpoints="+proxy)
			})
			t.Run("standby", func(t *testing.T) {
				standby := newBraid(t, 1, "--standby-of=http://"+proxy).Nodes[0]
				tc.Must(t, standby.Launch())
				bounds.Eventually(t, "the refusal", func(context.Context) error {
					if log := string(tc.Value(os.ReadFile(standby.LogPath()))(t)); !strings.Contains(log, want) {
						return errors.New("the log lacks the refusal:\n" + standby.LogTail())
					}
					return nil
				})
			})
		})
	}
}

func TestBackupThroughProxy(t *testing.T) {
	source, r := newCluster(t, tc.Etcd(t), 1).start(), newRepository(t)
	old := source.put("t/k", "old")
	metrics := tc.FreeAddr(t)
	b := &backup{r.command("backup", "--continuous", "--interval=50ms", "--endpoints="+startGRPCProxy(source), "--listen-metrics="+metrics), "http://" + metrics}
	b.await(old).await(source.put("t/k", "new")).stop()
	r.expect("t/k=new")
}
