//go:build linux

package shapes

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var scale = flag.Float64("scale", 1, "factor for all sizes, counts and waits; below 1, no target is checked")

var bounds = tc.Bounds{Timeout: 10 * time.Minute, Attempt: time.Minute, Interval: 100 * time.Millisecond}

const (
	// Every key begins with one of so many slots, and regions divide them evenly.
	slots = 1000
	// workers run a shape at once, each under a prefix of its own.
	workers = 16
	// loaders prepare data. Many share each sync.
	loaders = 128
	// txnOps is the default of --max-txn-ops.
	txnOps = 128
	// listKeys are below each worker's list/.
	listKeys = 500

	password = "secret"
)

func scaled(n int) int { return max(int(float64(n)**scale), 1) }

func slot(i int) string { return fmt.Sprintf("/%03d/", i%slots) }

// spread returns the slot of the i-th of n keys that are evenly spread.
func spread(i, n int) string { return slot(i % n * slots / n) }

// value does not compress.
func value(seed, size int) string {
	b := make([]byte, size)
	rng := rand.New(rand.NewPCG(uint64(seed), 0))
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return string(b)
}

// store is a cluster under measurement.
type store struct {
	*tc.Cluster
	// entries are the nodes that clients use.
	entries []*proc.Node
}

// start enables authentication, so that the user is the only difference between root and others.
func start(t *testing.T, bin string, size int, args ...string) *store {
	c := tc.New(t, bounds, bin, size, append(args, "--enable-pprof", "--auth-token-ttl=7200")...).StartAll()
	c.AddUser("app", password, tc.AllKeys)
	c.EnableAuth(password)
	c.LogIn("root", password)
	return &store{c, c.Nodes}
}

func startEtcd(t *testing.T) *store { return start(t, tc.Etcd(t), 3) }

func startBraid(t *testing.T, size, regions int) *store {
	return start(t, tc.Braid(t), size, "--region-replicas=3", splitKeys(regions))
}

// splitKeys returns the flag for so many regions.
func splitKeys(regions int) string {
	var keys []string
	for i := 1; i < regions; i++ {
		keys = append(keys, spread(i, regions))
	}
	return "--region-split-keys=" + strings.Join(keys, ",")
}

// clients returns the shared clients of the entry nodes.
func (s *store) clients() (list []*clientv3.Client) {
	for _, n := range s.entries {
		list = append(list, s.Client(n))
	}
	return list
}

// load calls do for 0 to n-1, concurrently.
func (s *store) load(n int, do func(ctx context.Context, c *clientv3.Client, i int) error) {
	s.T.Helper()
	group, ctx := errgroup.WithContext(bounds.Context(s.T))
	clients := s.clients()
	var next atomic.Int64
	for loader := range loaders {
		group.Go(func() error {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				if err := do(ctx, clients[loader%len(clients)], i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	tc.Must(s.T, group.Wait())
}

// putAll writes n keys, in one transaction after another.
func (s *store) putAll(n, valueBytes int, key func(i int) string) {
	s.T.Helper()
	ctx := bounds.Context(s.T)
	for first := 0; first < n; first += txnOps {
		var ops []clientv3.Op
		for i := first; i < min(first+txnOps, n); i++ {
			ops = append(ops, clientv3.OpPut(key(i), value(i, valueBytes)))
		}
		tc.Value(s.KV().Txn(ctx).Then(ops...).Commit())(s.T)
	}
}

// fill writes what the shapes read, and 100 MB of other data.
func (s *store) fill() *store {
	others := scaled(100_000)
	s.putAll(others, 1000, func(i int) string { return fmt.Sprintf("%sother/%06d", spread(i, others), i) })
	s.putAll(workers*listKeys, 256, func(i int) string { return spread(i/listKeys, workers) + listKey(i) })
	return s
}

func listKey(i int) string { return fmt.Sprintf("list/%03d", i%listKeys) }

func (s *store) revision() int64 {
	return tc.Value(s.KV().Get(bounds.Context(s.T), "/"))(s.T).Header.Revision
}

func (s *store) compact() { tc.Value(s.KV().Compact(bounds.Context(s.T), s.revision()))(s.T) }

// restart restarts the nodes one by one.
func (s *store) restart() {
	for _, n := range s.Nodes {
		s.StopNodes(n)
		s.StartNodes(n)
	}
	s.LogIn(s.Config.Username, s.Config.Password) // a restart may forget the tokens
}

// churn creates and deletes so many keys below the prefixes of the workers' queues, locks and lists.
func (s *store) churn(round, keys int, prefixes ...string) {
	for w := range workers {
		for _, prefix := range prefixes {
			dead := fmt.Sprintf("%s%s/0-%03d-", spread(w, workers), prefix, round)
			s.putAll(max(keys/workers/len(prefixes), 1), 32, func(i int) string { return fmt.Sprintf("%s%06d", dead, i) })
			tc.Value(s.KV().Delete(bounds.Context(s.T), dead, clientv3.WithPrefix()))(s.T)
		}
	}
}

// ageRounds end with a compaction each.
const ageRounds = 20

// age is one round of a million created and deleted keys, 100,000 ended leases, and 2,000 versions of each counter.
func (s *store) age(round int) {
	s.churn(round, scaled(1_000_000)/ageRounds, "queue", "lock", "election", "list", "scratch")
	s.load(scaled(100_000)/ageRounds, func(ctx context.Context, c *clientv3.Client, i int) error {
		return session(ctx, &worker{Client: c, prefix: spread(i, workers)}, i)
	})
	s.load(scaled(2000*workers)/ageRounds, func(ctx context.Context, c *clientv3.Client, i int) error {
		prefix := spread(i, workers)
		flag := clientv3.OpPut(prefix+"absent", "")
		if i/workers%2 == 1 {
			flag = clientv3.OpDelete(prefix + "absent")
		}
		return tc.ErrOf(c.Txn(ctx).Then(clientv3.OpPut(prefix+"counter", fmt.Sprint(i)), flag).Commit())
	})
	s.load(workers, func(ctx context.Context, c *clientv3.Client, i int) error {
		return tc.ErrOf(c.Delete(ctx, spread(i, workers)+"absent"))
	})
	s.compact()
}

// crowd adds 100,000 watchers of quiet keys, and 50,000 leases with a key each.
func (s *store) crowd() *store {
	s.load(scaled(50_000), func(ctx context.Context, c *clientv3.Client, i int) error {
		lease, err := c.Grant(ctx, leaseTTL)
		if err != nil {
			return err
		}
		return tc.ErrOf(c.Put(ctx, fmt.Sprint(slot(i), "member/", i), "", clientv3.WithLease(lease.ID)))
	})
	// clientv3 creates the watchers of one stream in turn.
	var streams []clientv3.Watcher
	for i := range loaders {
		streams = append(streams, s.Dial(s.entries[i%len(s.entries)]))
	}
	s.load(scaled(100_000), func(_ context.Context, _ *clientv3.Client, i int) error {
		return tc.ErrOf(watch(s.T.Context(), streams[i%len(streams)], fmt.Sprint(slot(i), "quiet/", i)))
	})
	return s
}
