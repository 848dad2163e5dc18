package pitr

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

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
			proxy := source.StartGRPCProxy("--namespace=t/")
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
	b := &backup{r.command("backup", "--continuous", "--interval=50ms", "--endpoints="+source.StartGRPCProxy(), "--listen-metrics="+metrics), "http://" + metrics}
	b.await(old).await(source.put("t/k", "new")).stop()
	r.expect("t/k=new")
}
