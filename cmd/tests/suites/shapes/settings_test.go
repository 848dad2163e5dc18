//go:build linux

// Package shapes measures the server CPU that common uses of the API cost, beside etcd. Each test changes one thing.
package shapes

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const usualRegions = 8

var allShapes = slices.Concat(kvShapes, watchShapes, leaseShapes, recipeShapes)

func againstEtcd(etcd *store) control {
	return control{"etcd", etcd, func(shape string) float64 {
		if shape == wideLease || shape == sharedKey { // they take several commits, or one sync each
			return 0
		}
		return 2
	}}
}

func startBoth(t *testing.T) (braid, etcd *store) {
	return startBraid(t, 3, usualRegions).fill(), startEtcd(t).fill()
}

func TestNew(t *testing.T) {
	braid, etcd := startBoth(t)
	compare(t, "new", allShapes, braid, againstEtcd(etcd))
}

func TestNotRoot(t *testing.T) {
	braid, etcd := startBoth(t)
	braid.LogIn("app", password)
	etcd.LogIn("app", password)
	compare(t, "not root", allShapes, braid, againstEtcd(etcd))
}

func TestManyRegions(t *testing.T) {
	limits := map[string]float64{wideLease: 4, wideTxn: 4}
	compare(t, "200 regions", allShapes, startBraid(t, 3, 200).fill(), control{"etcd", startEtcd(t).fill(), func(shape string) float64 { return limits[shape] }})
}

// The CPU time is that of four nodes, so there is no target.
func TestWithoutReplica(t *testing.T) {
	braid := startBraid(t, 4, usualRegions)
	braid.entries = braid.Nodes[3:]
	bounds.Eventually(t, "the drain", func(context.Context) error {
		return tc.ErrOf(braid.Braid("store", "drain", braid.entries[0].Name).Result())
	})
	compare(t, "no local replica", allShapes, braid.fill(), control{"etcd", startEtcd(t).fill(), func(string) float64 { return 0 }})
}

func TestCrowded(t *testing.T) {
	braid, etcd := startBoth(t)
	shapes := slices.Clone(allShapes)
	shapes[slices.IndexFunc(shapes, func(s shape) bool { return s.name == listLeases })].ops = 2 * workers
	compare(t, "many watchers and leases", shapes, braid.crowd(), againstEtcd(etcd.crowd()))
}

func TestAged(t *testing.T) {
	braid, etcd := startBoth(t)
	young := startBraid(t, 3, usualRegions).fill()
	for round := range ageRounds {
		etcd.age(round)
		braid.age(round)
	}
	controls := []control{againstEtcd(etcd), {"new Braid", young, func(string) float64 { return 1.5 }}}
	tc.Must(t, proc.Wait(t.Context(), time.Duration(scaled(60))*time.Second))
	compare(t, "aged", allShapes, braid, controls...)

	// The reads so far have had their deletions removed, so these meet new ones.
	for _, s := range []*store{braid, etcd} {
		s.age(ageRounds)
	}
	for _, s := range []*store{braid, etcd, young} {
		s.restart()
	}
	compare(t, "aged and restarted", allShapes, braid, controls...)
	compare(t, "aged, with compactions", []shape{compacting(queue), compacting(mutex)}, braid, controls...)
}

// compacting runs a shape for several periods of Braid's MVCC GC, while one worker also compacts.
func compacting(s shape) shape {
	return shape{s.name, 20 * s.ops, nil, func(ctx context.Context, w *worker, i int) error {
		if err := s.do(ctx, w, i); err != nil || w.id != 0 || i%200 != 0 {
			return err
		}
		resp, err := w.Get(ctx, w.prefix)
		if err != nil {
			return err
		}
		return tc.ErrOf(w.Compact(ctx, resp.Header.Revision))
	}}
}

func TestBetweenCompactions(t *testing.T) {
	braid, etcd := startBoth(t)
	for _, s := range []*store{braid, etcd} {
		s.churn(0, scaled(2*4000*workers), "queue", "lock")
	}
	shapes := []shape{queueHead, queue, mutex}
	compare(t, "4,000 uncompacted jobs", shapes, braid, againstEtcd(etcd))
	braid.restart()
	etcd.restart()
	compare(t, "4,000 uncompacted jobs, restarted", shapes, braid, againstEtcd(etcd))
}

// Clients resume watches that had no event for 100,000 revisions, each on its own connection, at restarted nodes.
func TestResume(t *testing.T) {
	const wideKeys = 20_000
	stores := make([]*store, 2)
	stores[0], stores[1] = startBoth(t)
	clients := scaled(500)
	key := func(i int) string { return fmt.Sprint(spread(i, clients), "quiet/", i) }
	prefix := func(i int) string { return spread(i, 4) + "wide/" }
	var from []int64
	for _, s := range stores {
		// Each new stream would log in, which costs more than it takes to resume.
		tc.Value(s.KV().AuthDisable(bounds.Context(t)))(t)
		s.LogIn("", "")
		for p := range 4 {
			s.putAll(scaled(wideKeys), 32, func(i int) string { return fmt.Sprint(prefix(p), i) })
		}
		from = append(from, s.revision()+1)
		s.load(scaled(100_000), putBusy)
		s.putAll(clients, 32, key)
		s.putAll(4, 32, prefix)
	}
	for _, kind := range []struct {
		name string
		key  func(i int) string
		opts []clientv3.OpOption
	}{{"resume a quiet key", key, nil}, {"resume a quiet prefix of 20,000 keys", prefix, []clientv3.OpOption{clientv3.WithPrefix()}}} {
		for _, load := range []struct {
			setting string
			puts    int
		}{{"500 clients, restarted", 0}, {"500 clients, restarted, beside as many puts", clients}} {
			cpu := medians(len(stores), func(i int) time.Duration {
				return stores[i].resume(clients, load.puts, kind.key, append(kind.opts, clientv3.WithRev(from[i])))
			})
			report(t, row{kind.name, load.setting, "etcd", cpu[0], cpu[1], 1})
		}
	}
}

func putBusy(ctx context.Context, c *clientv3.Client, i int) error {
	return tc.ErrOf(c.Put(ctx, fmt.Sprint(slot(i), "busy"), smallValue))
}

// resume returns the CPU time per client until each has its one event, and so many concurrent puts have ended.
func (s *store) resume(count, puts int, key func(i int) string, opts []clientv3.OpOption) time.Duration {
	s.restart()
	var clients []*clientv3.Client
	for i := range count {
		c := s.Dial(s.Nodes[i%len(s.Nodes)])
		defer c.Close()
		clients = append(clients, c)
	}
	ctx := bounds.Context(s.T)
	before := s.CPU()
	results := make(chan error, count)
	for i, c := range clients {
		go func() { results <- receive(c.Watch(ctx, key(i), opts...), 1) }()
	}
	for i := range puts { // one at a time, so that they outlast the resumption
		tc.Must(s.T, putBusy(ctx, clients[i%count], i))
	}
	for range clients {
		tc.Must(s.T, <-results)
	}
	return (s.CPU() - before) / time.Duration(count)
}

func TestWideWatch(t *testing.T) {
	braid := startBraid(t, 3, max(min(scaled(slots), slots), usualRegions))
	for _, writers := range []int{1, workers} {
		puts := scaled(1000)
		cpu := medians(2, func(i int) time.Duration {
			ctx, cancel := context.WithCancel(bounds.Context(t))
			defer cancel()
			var events clientv3.WatchChan
			if i == 0 {
				events = tc.Value(watch(ctx, braid.KV(), "/", clientv3.WithPrefix(), clientv3.WithRev(braid.revision()+1)))(t)
			}
			used := braid.run(shape{"put", 1000 * workers, nil, func(ctx context.Context, w *worker, i int) error {
				if w.id >= writers {
					return nil
				}
				return put(ctx, w, i)
			}})
			if events != nil {
				tc.Must(t, receive(events, puts*writers))
			}
			return used * workers / time.Duration(writers)
		})
		report(t, row{fmt.Sprintf("put, %d at a time", writers), "a watch of 1,000 regions", "no watch", cpu[0], cpu[1], 1.3})
	}
}
