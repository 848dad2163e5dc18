package quotas

import (
	"context"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/target"
	tc "braid/cmd/tests/testcluster"
)

var costPairs = flag.Int("cost", 0, "pairs of rounds, of 10 s each, that measure what limits cost puts")

// TestCost alternates between no limits and 1,000, each with a size, a rate and a weight, and each with traffic.
func TestCost(t *testing.T) {
	if *costPairs < 2 {
		t.Skip("needs -cost=10")
	}
	const limits, writers, settle, round = 1000, 300, 1500 * time.Millisecond, 2500 * time.Millisecond
	c := newCluster(t, 3).start()
	clients, value := c.clients(), strings.Repeat("v", 256)
	var puts atomic.Int64
	var stopped atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stopped.Store(true)
	for i := range writers {
		wg.Go(func() {
			for !stopped.Load() {
				if _, err := clients[i%len(clients)].Put(t.Context(), fmt.Sprintf("/tenants/%d/%d", rand.IntN(limits), rand.IntN(20)), value); err != nil {
					t.Error(err)
					return
				}
				puts.Add(1)
			}
		})
	}
	// measure returns puts per second, and the nodes' CPU time per put.
	measure := func(limited bool) (rate, micros float64) {
		series := 0
		if !limited {
			tc.Value(clients[0].Delete(bounds.Context(t), "__braid/limits/", clientv3.WithPrefix()))(t)
		} else {
			for series = 0; series < limits; {
				ops := make([]clientv3.Op, 100)
				for i := range ops {
					ops[i] = clientv3.OpPut(fmt.Sprintf("__braid/limits//tenants/%d/", series), `{"size":1073741824,"rate":100000,"weight":2}`)
					series++
				}
				tc.Value(clients[0].Txn(bounds.Context(t)).Then(ops...).Commit())(t)
			}
		}
		tc.Must(t, proc.Wait(bounds.Context(t), settle))
		bounds.Eventually(t, "each new limit has had its first scan", func(context.Context) error {
			tc.Must(t, proc.Wait(bounds.Context(t), 500*time.Millisecond)) // a scrape takes CPU from the scans
			used := c.metrics("braid_limit_used_bytes")
			return errUnless(len(used) == series && !slices.ContainsFunc(used, func(line string) bool { return strings.HasSuffix(line, " 0") }))
		})
		began, before, used := time.Now(), puts.Load(), c.CPU()
		tc.Must(t, proc.Wait(bounds.Context(t), round))
		n := float64(puts.Load() - before)
		return n / time.Since(began).Seconds(), float64((c.CPU() - used).Microseconds()) / n
	}
	measure(false) // creates the keys
	var losses, costs []float64
	for pair := range *costPairs {
		var rates, micros [2]float64
		for i := range 2 {
			arm := (pair + i) % 2
			rates[arm], micros[arm] = measure(arm == 1)
		}
		t.Logf("without limits %.0f puts/s and %.1f µs of CPU each; with them %.0f and %.1f", rates[0], micros[0], rates[1], micros[1])
		losses, costs = append(losses, 100*(1-rates[1]/rates[0])), append(costs, 100*(micros[1]/micros[0]-1))
	}
	loss, spread := meanAndError(losses)
	cost, costSpread := meanAndError(costs)
	t.Logf("with %d limits, puts lose %.1f%% ± %.1f of their throughput, and take %.1f%% ± %.1f more CPU (standard errors)", limits, loss, spread, cost, costSpread)
	if loss >= 3 {
		target.Miss(t, "limits cost %.1f%% of the puts, want under 3%%", loss)
	}
}

func meanAndError(samples []float64) (mean, standardError float64) {
	n := float64(len(samples))
	for _, s := range samples {
		mean += s / n
	}
	for _, s := range samples {
		standardError += (s - mean) * (s - mean)
	}
	return mean, math.Sqrt(standardError / (n - 1) / n)
}
