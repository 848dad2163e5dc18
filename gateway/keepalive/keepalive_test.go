package keepalive

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/pd/pdpb"
)

const (
	overtake = 250 * time.Millisecond
	timeout  = 7 * time.Second
)

// client is a Stream that records its responses.
type client struct {
	ctx      context.Context
	requests chan int64
	ended    chan error

	mu        sync.Mutex
	responses []*pb.LeaseKeepAliveResponse
}

func (c *client) Context() context.Context { return c.ctx }

func (c *client) Recv() (*pb.LeaseKeepAliveRequest, error) {
	select {
	case id, ok := <-c.requests:
		if !ok {
			return nil, io.EOF
		}
		return &pb.LeaseKeepAliveRequest{ID: id}, nil
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	}
}

func (c *client) Send(resp *pb.LeaseKeepAliveResponse) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.responses = append(c.responses, resp)
	return nil
}

// ids returns the leases of the responses so far.
func (c *client) ids() (ids []int64) {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, resp := range c.responses {
		ids = append(ids, resp.ID)
	}
	return ids
}

// open starts a stream. Negative leases lie in a region of their own. A renewal that takes as long as timeout
// fails, and a response's TTL is when its renewal started.
func open(t *testing.T, takes func(id int64) time.Duration) *client {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	s := New(Config{
		Overtake: overtake, Go: wg.Go,
		Region: func(id int64) pdpb.RegionID { return pdpb.RegionID(uint64(id) >> 63) },
	})
	renew := func(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error) {
		resp, d := &pb.LeaseKeepAliveResponse{ID: id, TTL: time.Now().UnixNano()}, takes(id)
		select {
		case <-time.After(d):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if d >= timeout {
			return nil, rpctypes.ErrGRPCTimeout
		}
		return resp, nil
	}
	c := &client{ctx: t.Context(), requests: make(chan int64), ended: make(chan error, 1)}
	wg.Go(func() { c.ended <- s.Serve(c, renew) })
	return c
}

// Renewals take up to two round trips of 80 ms. Each request gets a response in order, from a renewal that
// started after it, also if the client has closed its side.
func TestRateAndOrder(t *testing.T) {
	for _, leases := range []int64{1, 20, 1 << 40} {
		synctest.Test(t, func(t *testing.T) {
			c := open(t, func(id int64) time.Duration {
				if leases > 20 {
					return time.Duration(80+id%80) * time.Millisecond
				}
				return time.Duration(80+id) * time.Millisecond // a repeated request may wait for two renewals
			})
			rng, began := rand.New(rand.NewPCG(1, 2)), time.Now()
			var ids, sent []int64
			for range 10_000 {
				ids, sent = append(ids, rng.Int64N(leases)), append(sent, time.Now().UnixNano())
				c.requests <- ids[len(ids)-1]
				time.Sleep(100 * time.Microsecond)
			}
			close(c.requests)
			if err := <-c.ended; err != nil || time.Since(began) > time.Second+overtake {
				t.Fatalf("%d leases: 10,000 renewals took %v: %v", leases, time.Since(began), err)
			}
			if !slices.Equal(c.ids(), ids) {
				t.Fatalf("%d leases: the responses are not those of the requests, in order", leases)
			}
			for i, resp := range c.responses {
				if resp.TTL < sent[i] {
					t.Fatalf("%d leases: request %d was answered by an earlier renewal", leases, i)
				}
			}
		})
	}
}

func TestRegionWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var healed atomic.Bool
		c := open(t, func(id int64) time.Duration {
			if id < 0 && !healed.Load() {
				return timeout
			}
			return time.Millisecond
		})
		const stuck, rounds = runningMax + 100, 5
		for round := range rounds {
			for id := range int64(stuck) {
				c.requests <- -1 - id
			}
			c.requests <- 1
			time.Sleep(overtake)
			if got := c.ids(); len(got) != round+1 || got[round] != 1 {
				t.Fatalf("round %d: responses %v", round, got)
			}
			time.Sleep(timeout / 2)
		}
		healed.Store(true)
		close(c.requests)
		if err := <-c.ended; err != nil || len(c.ids()) != rounds*(stuck+1) {
			t.Errorf("%d responses to %d requests: %v", len(c.ids()), rounds*(stuck+1), err)
		}
	})
}

// As in etcd, so that the client can try another node.
func TestTimeoutEndsStreamThatRenewsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := open(t, func(int64) time.Duration { return timeout })
		began := time.Now()
		c.requests <- 1
		if err := <-c.ended; !errors.Is(err, rpctypes.ErrGRPCTimeout) || time.Since(began) != timeout {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}
