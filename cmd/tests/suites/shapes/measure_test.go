//go:build linux

package shapes

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/target"
	tc "braid/cmd/tests/testcluster"
)

var (
	only   = flag.String("shapes", "", "regular expression that selects shapes by name")
	rounds = flag.Int("rounds", 3, "alternating rounds of each shape, of which the median counts")
)

// shape is one way in which clients use the API.
type shape struct {
	name string
	// ops is the number of operations in a round, by all workers.
	ops int
	// prepare, which may be nil, runs for each worker before a round, and is not measured.
	prepare func(ctx context.Context, w *worker) error
	// do is one operation. It checks the responses.
	do func(ctx context.Context, w *worker, i int) error
}

// worker is one client in one round.
type worker struct {
	*clientv3.Client
	id     int
	prefix string

	// Set by some shapes
	lease    clientv3.LeaseID
	revision int64
	watches  []clientv3.WatchChan
}

// run returns the CPU time of all nodes per operation.
func (s *store) run(sh shape) time.Duration {
	ctx, cancel := context.WithCancel(bounds.Context(s.T))
	defer cancel()
	var all []*worker
	for id := range workers {
		all = append(all, &worker{Client: s.Client(s.entries[id%len(s.entries)]), id: id, prefix: spread(id, workers)})
	}
	each := func(do func(ctx context.Context, w *worker) error) {
		var group errgroup.Group
		for _, w := range all {
			group.Go(func() error { return do(ctx, w) })
		}
		if err := group.Wait(); err != nil {
			s.T.Fatalf("%s on %s: %v", sh.name, s.Bin, err)
		}
	}
	if sh.prepare != nil {
		each(sh.prepare)
	}
	ops := scaled(sh.ops / workers)
	before := s.CPU()
	each(func(ctx context.Context, w *worker) error {
		for i := range ops {
			if err := sh.do(ctx, w, i); err != nil {
				return err
			}
		}
		return nil
	})
	used := s.CPU() - before
	each(func(ctx context.Context, w *worker) error {
		if w.lease == 0 {
			return nil
		}
		return tc.ErrOf(w.Revoke(ctx, w.lease))
	})
	return used / time.Duration(ops*workers)
}

// medians measures several things in alternating rounds, because the machine's speed changes.
func medians(count int, measure func(i int) time.Duration) []time.Duration {
	samples := make([][]time.Duration, count)
	for range *rounds {
		for i := range samples {
			samples[i] = append(samples[i], measure(i))
		}
	}
	var result []time.Duration
	for _, s := range samples {
		result = append(result, median(s))
	}
	return result
}

func median(samples []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(samples))[len(samples)/2]
}

// control is a store that Braid is compared with.
type control struct {
	name  string
	store *store
	// limit returns the target of a shape's ratio, or 0 if it has none.
	limit func(shape string) float64
}

func compare(t *testing.T, setting string, shapes []shape, braid *store, controls ...control) {
	selected := tc.Value(regexp.Compile(*only))(t)
	stores := []*store{braid}
	for _, c := range controls {
		stores = append(stores, c.store)
	}
	for _, sh := range shapes {
		if !selected.MatchString(sh.name) {
			continue
		}
		cpu := medians(len(stores), func(i int) time.Duration { return stores[i].run(sh) })
		for i, c := range controls {
			report(t, row{sh.name, setting, c.name, cpu[0], cpu[i+1], c.limit(sh.name)})
		}
	}
}

type row struct {
	shape, setting, against string
	braid, control          time.Duration
	limit                   float64
}

func (r row) ratio() float64 { return float64(r.braid) / float64(max(r.control, 1)) }

func (r row) String() string {
	return fmt.Sprintf("| %s | %s | %s | %d | %d | %.2f |", r.shape, r.setting, r.against, r.braid.Microseconds(), r.control.Microseconds(), r.ratio())
}

// table has the rows of all tests, which run one at a time.
var table []row

func report(t *testing.T, r row) {
	table = append(table, r)
	t.Log(r)
	if *scale >= 1 && r.limit > 0 && r.ratio() > r.limit {
		target.Miss(t, "%s, %s: %.2f times %s, not %g", r.shape, r.setting, r.ratio(), r.against, r.limit)
	}
}

func TestMain(m *testing.M) {
	flag.Parse()
	if *scale <= 0 || *rounds < 1 {
		fmt.Fprintln(os.Stderr, "-scale and -rounds must be positive")
		os.Exit(2)
	}
	m.Run()
	slices.SortStableFunc(table, func(a, b row) int { return cmp.Compare(b.ratio(), a.ratio()) })
	fmt.Println("| Shape | Setting | Against | Braid, µs | Control, µs | Ratio |\n|---|---|---|---|---|---|")
	for _, r := range table {
		fmt.Println(r)
	}
}
