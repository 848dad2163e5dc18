package latency

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"braid/cmd/internal/tools/bench"
	"braid/internal/backoff"
)

const (
	// Clients is the number of clients of Mix and Puts.
	Clients = 50
	// PutRate, per second, keeps several puts in flight, and leaves two cores mostly idle under nine nodes.
	PutRate = 150
	// aloneRounds is the least number of rounds of Alone: two at each of nine nodes.
	aloneRounds = 18
	// roundsPerLease keeps revocations rare in Mix. etcd applies nothing while it syncs its database for one, so
	// frequent ones would saturate it and flatter every ratio.
	roundsPerLease = 20
)

// Load sends requests to a cluster.
type Load struct {
	Target   bench.Target
	Regions  int // at least 2
	Seed     uint64
	Progress func(bench.Progress)
}

// connect opens a connection for each client. The clients go to the nodes in a seeded order, in equal numbers.
func (l Load) connect(ctx context.Context, count int, record *recorder) (clients []*client, closeAll func(), err error) {
	target := l.Target
	target.Endpoints = nil
	for _, i := range rand.New(rand.NewPCG(l.Seed, 0)).Perm(len(l.Target.Endpoints)) {
		target.Endpoints = append(target.Endpoints, l.Target.Endpoints[i])
	}
	conns, err := target.Dial(ctx, count)
	if err != nil {
		return nil, nil, err
	}
	for i, conn := range conns {
		clients = append(clients, &client{conn: conn, id: i, regions: l.Regions, record: record, rand: rand.New(rand.NewPCG(l.Seed, uint64(i)+1))})
	}
	return clients, func() { bench.CloseAll(conns) }, nil
}

// withWatches calls run with clients that watch their keys.
func (l Load) withWatches(ctx context.Context, count int, record *recorder, run func([]*client)) error {
	clients, closeAll, err := l.connect(ctx, count, record)
	if err != nil {
		return err
	}
	defer closeAll()
	var watches sync.WaitGroup
	defer watches.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	created := make([]error, count)
	var creating sync.WaitGroup
	for i, c := range clients {
		creating.Go(func() { created[i] = c.watch(ctx, &watches) })
	}
	creating.Wait()
	if err := cmp.Or(created...); err != nil {
		return err
	}
	run(clients)
	return ctx.Err()
}

// Alone sends one request at a time, with a rest before each, and equally many to each node.
func (l Load) Alone(ctx context.Context, rest time.Duration) ([]Timing, error) {
	record := &recorder{}
	err := l.withWatches(ctx, len(l.Target.Endpoints), record, func(clients []*client) {
		// These rounds open the connections between the nodes, and fill their caches of leaders.
		var warmUp sync.WaitGroup
		for _, c := range clients {
			warmUp.Go(func() { c.round(ctx, true) })
		}
		warmUp.Wait()
		record.measureFrom(time.Now())
		rounds := (aloneRounds + len(clients) - 1) / len(clients) * len(clients)
		for i := range rounds {
			l.Progress(bench.Progress{Phase: "one client", Done: float64(i) / float64(rounds)})
			c := clients[i%len(clients)]
			c.rest = rest
			c.round(ctx, true)
		}
	})
	return record.timings(), err
}

// Mix has every client send all operations in a closed loop.
func (l Load) Mix(ctx context.Context, warmUp, duration time.Duration) ([]Timing, error) {
	record := &recorder{}
	err := l.withWatches(ctx, Clients, record, func(clients []*client) {
		began := time.Now()
		record.measureFrom(began.Add(warmUp))
		record.measureUntil(began.Add(warmUp + duration))
		var wg sync.WaitGroup
		for i, c := range clients {
			wg.Go(func() {
				for n := 0; ctx.Err() == nil && time.Since(began) < warmUp+duration; n++ {
					if i == 0 {
						l.Progress(bench.Progress{Phase: "all operations", Done: float64(time.Since(began)) / float64(warmUp+duration)})
					}
					c.round(ctx, (i+n)%roundsPerLease == 0)
				}
			})
		}
		wg.Wait()
	})
	return record.timings(), err
}

// Puts sends puts in an open loop, with exponential gaps. A latency counts from when its put was due.
func (l Load) Puts(ctx context.Context, warmUp, duration time.Duration) ([]Timing, error) {
	record := &recorder{}
	clients, closeAll, err := l.connect(ctx, Clients, record)
	if err != nil {
		return nil, err
	}
	defer closeAll()
	random := rand.New(rand.NewPCG(l.Seed, Clients+1))
	began := time.Now()
	record.measureFrom(began.Add(warmUp))
	var wg sync.WaitGroup
	var at time.Duration
	for n := 0; at < warmUp+duration; n++ {
		due := began.Add(at)
		if backoff.Sleep(ctx, time.Until(due)) != nil {
			break
		}
		l.Progress(bench.Progress{Phase: "puts", Done: float64(at) / float64(warmUp+duration)})
		c := clients[random.IntN(len(clients))]
		key := c.key(random.IntN(l.Regions), "put/"+strconv.Itoa(n))
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			defer cancel()
			_, err := c.conn.Put(ctx, key, value)
			record.add(Put, due, time.Now(), err)
		})
		at += time.Duration(random.ExpFloat64() * float64(time.Second) / PutRate)
	}
	wg.Wait()
	return record.timings(), ctx.Err()
}
