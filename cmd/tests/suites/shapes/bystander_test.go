//go:build linux

package shapes

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// bystanderPeriod is the time between the small requests of one kind, which do not wait for each other.
const bystanderPeriod = 20 * time.Millisecond

// TestBystander measures small puts and gets in one region, while other clients write as many large values as they can to another.
func TestBystander(t *testing.T) {
	for _, link := range []struct {
		name  string
		bytes rate.Limit
	}{{"unlimited links", rate.Inf}, {"links of 32 MiB/s", 32 << 20}, {"links of 8 MiB/s", 8 << 20}} {
		t.Run(link.name, func(t *testing.T) {
			all := systems(t, 2)
			var stores []*store
			for _, sys := range all {
				stores = append(stores, startNarrow(t, sys, link.bytes))
			}
			printRounds("Small requests, "+link.name, all, func(i int) []figure {
				return slices.Concat(stores[i].putBeside(4, 256), stores[i].putBeside(32, 30), stores[i].putBeside(256, 4))
			})
		})
	}
}

// startNarrow starts three members. The connections that are dialed to a member share so many bytes per second in each
// direction. Braid's leader dials its followers, but etcd's followers dial their leader, and so get half as much each.
func startNarrow(t *testing.T, sys system, bytes rate.Limit) *store {
	c := tc.New(t, bounds, sys.bin, 3, sys.args...)
	var peers []string
	for _, n := range c.Nodes {
		url := "http://" + relay(t, n.Peer, roundTrip/2, bytes)
		n.Args, peers = append(n.Args, "--initial-advertise-peer-urls="+url), append(peers, n.Name+"="+url)
	}
	for _, n := range c.Nodes {
		n.InitialCluster = strings.Join(peers, ",")
	}
	return &store{c.StartAll(), c.Nodes}
}

// putBeside sends all puts to the leader, so that only replication uses the links.
func (s *store) putBeside(writers, kiB int) []figure {
	group, ctx := errgroup.WithContext(bounds.Context(s.T))
	heavy, light := s.Client(s.Leader()), s.Dial(s.Leader())
	var stopped atomic.Bool
	var written atomic.Int64
	for w := range writers {
		large := value(w, kiB<<10)
		group.Go(func() (err error) {
			for err == nil && !stopped.Load() {
				_, err = heavy.Put(ctx, fmt.Sprint(slot(0), w), large)
				written.Add(int64(len(large)))
			}
			return err
		})
	}
	began, puts, gets := time.Now(), make([]time.Duration, scaled(150)), make([]time.Duration, scaled(150))
	timed := func(op clientv3.Op, took *time.Duration) func() error {
		return func() error {
			sent := time.Now()
			_, err := light.Do(ctx, op)
			*took = time.Since(sent)
			return err
		}
	}
	for i := 0; i < len(puts) && proc.Wait(ctx, bystanderPeriod) == nil; i++ {
		group.Go(timed(clientv3.OpPut(fmt.Sprint(slot(slots-1), i), smallValue), &puts[i]))
		group.Go(timed(clientv3.OpGet(slot(slots-1)), &gets[i]))
	}
	stopped.Store(true)
	tc.Must(s.T, group.Wait())
	name := func(what string) string { return fmt.Sprintf("Beside %d writers of %d KiB, %s", writers, kiB, what) }
	return []figure{
		{name("put p50 in ms"), percentile(puts, 50)},
		{name("put p99 in ms"), percentile(puts, 99)},
		{name("get p50 in ms"), percentile(gets, 50)},
		{name("get p99 in ms"), percentile(gets, 99)},
		{name("their MiB/s"), float64(written.Load()) / (1 << 20) / time.Since(began).Seconds()},
	}
}
