package main

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"

	"braid/cmd/tests/proc"
)

const (
	bystanderInterval = time.Second / 50
	bystanderKeys     = 20
	idleTime          = 2 * time.Second
)

// bystander is a client with a light load.
type bystander struct {
	conns    []*grpc.ClientConn
	requests []request
}

// newBystander returns one that puts, gets and lists a few small keys through all nodes.
func (c *cluster) newBystander(ctx context.Context) (bystander, error) {
	if err := c.fill(ctx, bystanderPrefix, bystanderKeys, smallValue); err != nil {
		return bystander{}, err
	}
	conns, err := c.dialEach(c.nodes)
	return bystander{conns, []request{
		puts(bystanderPrefix, bystanderKeys, smallValue), gets(bystanderPrefix, bystanderKeys, smallValue), lists(bystanderPrefix, bystanderKeys, smallValue),
	}}, err
}

// run starts requests at a fixed pace for d, whether or not earlier ones have returned. finish waits for those in flight.
func (b bystander) run(ctx context.Context, d time.Duration) (finish func() map[string]summary) {
	tallies := make([]tally, len(b.requests))
	for kind, r := range b.requests {
		tallies[kind].write = r.write
	}
	var inFlight sync.WaitGroup
	began := time.Now()
	for i := range int(d / bystanderInterval) {
		if proc.Wait(ctx, time.Until(began.Add(time.Duration(i)*bystanderInterval))) != nil {
			break
		}
		kind, conn := i%len(b.requests), b.conns[i/len(b.requests)%len(b.conns)]
		inFlight.Go(func() {
			sent := time.Now()
			tallies[kind].add(sent, b.requests[kind].do(ctx, conn))
		})
	}
	return func() map[string]summary {
		inFlight.Wait()
		summaries := map[string]summary{}
		for kind, r := range b.requests {
			summaries[r.name] = tallies[kind].summary()
		}
		return summaries
	}
}

// normalWithin is the latency that counts as normal for a request with this median on an idle cluster.
func normalWithin(idle summary) time.Duration {
	return 3*time.Duration(idle.P50*float64(time.Second)) + 100*time.Millisecond
}

const recoveryMax = 30 * time.Second

// recovery sends one request at a time, and returns how long it took until the first of twenty in a row that were normal.
func (b bystander) recovery(ctx context.Context, normal time.Duration) time.Duration {
	const inARow, pause = 20, 50 * time.Millisecond
	began, good, since := time.Now(), 0, time.Duration(0)
	for i := 0; good < inARow && since < recoveryMax && ctx.Err() == nil; i++ {
		sent := time.Now()
		if err := b.requests[0].do(ctx, b.conns[i%len(b.conns)]); err == nil && time.Since(sent) <= normal {
			good++
		} else {
			good, since = 0, time.Since(began)
		}
		time.Sleep(pause)
	}
	return since
}
