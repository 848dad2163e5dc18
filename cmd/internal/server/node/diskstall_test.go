package node

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/config"
	"braid/raftstore/wal/walmem"
)

// stallGate blocks disk operations while it is locked.
type stallGate struct{ sync.RWMutex }

func (g *stallGate) pass(blocks bool) error {
	if blocks {
		g.RLock()
		defer g.RUnlock()
	}
	return nil
}

func TestDiskStall(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for the stall threshold")
	}
	t.Parallel()
	for _, tc := range []struct {
		name, component string
		shape           func(*config.Config)
	}{{"wal", "wal", splitAt("m")}, {"engine", "engine", splitAt("m")}, {"single-group", "wal", singleGroupMode}} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3, tc.shape)
			c.tune.segmentBytes = 1 << 20
			var gate stallGate
			stalled, other := c.nodes[0], c.nodes[1]
			stalled.testCluster = &testCluster{t: t, tune: c.tune, nodes: c.nodes}
			if tc.component == "wal" {
				fs := walmem.New()
				fs.Inject(func(op walmem.Op) error { return gate.pass(op.Kind == "write") })
				stalled.tune.logFS = fs
			} else {
				stalled.tune.stateFS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
					return gate.pass(op.Kind == errorfs.OpFileWrite)
				}))
			}
			c.start(c.nodes...)
			leads := func() bool { id, _ := other.n.oracle.Leader(); return id == stalled.n.self }
			c.eventually("the first node leads", func() bool {
				return stalled.n.admin.MoveLeader(within(t), uint64(stalled.n.self)) == nil && leads()
			})
			writes := func(n *testNode) bool {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err := n.kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{opPut("a", "1"), opPut("z", "1")}})
				return err == nil
			}
			page := func(path string) *httptest.ResponseRecorder {
				w := httptest.NewRecorder()
				stalled.n.gateway.MetricsHandler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
				return w
			}

			var flush sync.WaitGroup
			defer flush.Wait()
			gate.Lock()
			resume := sync.OnceFunc(gate.Unlock)
			defer resume()
			writes(stalled)
			flush.Go(func() {
				if err := stalled.n.engine.Flush(); err != nil {
					t.Error(err)
				}
			})
			c.eventually("the others lead and write", func() bool {
				return !other.n.net.Alive(stalled.n.self) && !leads() && writes(other)
			})
			c.eventually("the stall is logged", func() bool { return stalled.logs.FilterMessageSnippet("disk stalled").Len() > 0 })
			for _, path := range []string{"/health", "/readyz"} {
				w := page(path)
				if w.Code != http.StatusServiceUnavailable || path == "/readyz" && !strings.Contains(w.Body.String(), "disk stalled: "+tc.component) {
					t.Errorf("%s: %d %s", path, w.Code, w.Body)
				}
			}
			if w := page("/livez"); w.Code != http.StatusOK {
				t.Errorf("/livez: %d %s", w.Code, w.Body)
			}

			resume()
			c.eventually("the node is back", func() bool {
				return other.n.net.Alive(stalled.n.self) && page("/readyz").Code == http.StatusOK && writes(stalled)
			})
		})
	}
}
