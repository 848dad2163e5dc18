package migration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/kube"
	"braid/cmd/tests/scrape"
	tc "braid/cmd/tests/testcluster"
)

// reflectorLog makes every informer and watch cache log each list.
const reflectorLog = "--vmodule=reflector=3"

func startKubernetes(t *testing.T, dir, addr string) *kube.ControlPlane {
	c, err := kube.Start(t.Context(), kube.Config{
		Programs: *programs, Dir: filepath.Join(dir, "kubernetes"), Servers: "http://" + addr,
		Args: []string{reflectorLog, "--etcd-compaction-interval=" + compaction.String(), "--event-ttl=" + expiringTTL.String()},
	})
	tc.Must(t, err)
	t.Cleanup(func() { tc.Must(t, c.Stop()) })
	tc.Must(t, c.StartControllerManager(reflectorLog))
	// The garbage collector starts the last informers, one for each resource.
	bounds().Eventually(t, "the controllers", func(context.Context) error {
		tc.Must(t, c.Alive())
		if countInLog(t, c, "kube-controller-manager", "Proceeding to collect garbage") == 0 {
			return errors.New("the garbage collector has not started")
		}
		return nil
	})
	return c
}

func countInLog(t *testing.T, c *kube.ControlPlane, program, text string) int {
	log, err := os.ReadFile(c.LogPath(program))
	tc.Must(t, err)
	return strings.Count(string(log), text)
}

// lists counts how often Kubernetes has listed a resource to fill a cache.
type lists struct {
	WatchCaches int // initializations, by kube-apiserver's metric
	APIServer   int // lists by its watch caches and its own informers, by its log
	Informers   int // lists by kube-controller-manager's informers, by its log
}

func countLists(t *testing.T, c *kube.ControlPlane) lists {
	const listing = "Listing and watching"
	l := lists{APIServer: countInLog(t, c, "kube-apiserver", listing), Informers: countInLog(t, c, "kube-controller-manager", listing)}
	metrics, err := c.API.Text(t.Context(), "/metrics")
	tc.Must(t, err)
	l.WatchCaches = int(tc.Value(scrape.Parse(metrics))(t).Named("apiserver_watch_cache_initializations_total").Sum())
	return l
}

func (l lists) since(before lists) lists {
	return lists{l.WatchCaches - before.WatchCaches, l.APIServer - before.APIServer, l.Informers - before.Informers}
}

func (l lists) all() bool { return min(l.WatchCaches, l.APIServer, l.Informers) > 0 }

// awaitCompaction waits until kube-apiserver has compacted a revision and the store refuses to read it.
func awaitCompaction(t *testing.T, s *store, revision int64) {
	t.Helper()
	bounds().Eventually(t, "a compaction", func(ctx context.Context) error {
		_, err := s.client.Get(ctx, "compact_rev_key", clientv3.WithRev(revision), clientv3.WithSerializable())
		if errors.Is(err, rpctypes.ErrCompacted) {
			return nil
		}
		return errors.Join(fmt.Errorf("revision %d is not compacted", revision), err)
	})
}
