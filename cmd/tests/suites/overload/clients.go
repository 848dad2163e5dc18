package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	tc "braid/cmd/tests/testcluster"
)

// retryAfter is short, because a long back-off would end the overload.
const retryAfter = 5 * time.Millisecond

// Traffic is what a flood sends to floodPrefix: puts of one of the keys, or lists of them all.
type Traffic struct {
	Lists                bool
	Keys, ValueBytes     int
	ClientsPerConnection int
	As                   tc.Credentials
}

func (t Traffic) request() request {
	if t.Lists {
		return lists(floodPrefix, t.Keys, t.ValueBytes)
	}
	return puts(floodPrefix, t.Keys, t.ValueBytes)
}

// Group is a number of clients or watchers, and the nodes that they divide among them.
type Group struct {
	Count     int
	Endpoints []string
}

// Sample is what a flood has been served by a time of its own clock.
type Sample struct {
	Served float64
	At     time.Duration
}

// clients each send a request as soon as their last one has returned. Its exported methods are called through net/rpc,
// one at a time, except that Sample may run beside Share. Connections last as long as the process.
type clients struct {
	traffic Traffic
	began   time.Time
	count   int
	links   []*link

	ok, received, events atomic.Int64
	stopped              atomic.Bool
	unwatch              context.CancelFunc // nil without watchers
	running              sync.WaitGroup

	mu     sync.Mutex
	failed Failures
}

// link is a connection that can move to another node.
type link struct {
	endpoint string
	conn     atomic.Pointer[grpc.ClientConn]
}

func (c *clients) Configure(t Traffic, _ *bool) error {
	c.traffic, c.began = t, time.Now()
	return nil
}

func (c *clients) connect(l *link, endpoint string) error {
	var opts []grpc.DialOption
	if c.traffic.Lists {
		opts = append(opts, metered(&c.received, false))
	}
	conn, err := dial(c.traffic.As, endpoint, opts...)
	l.endpoint = endpoint
	l.conn.Store(conn)
	return err
}

// Grow adds clients until there are g.Count, with as many connections to each node.
func (c *clients) Grow(g Group, _ *bool) error {
	nodes, first, request := len(g.Endpoints), len(c.links), c.traffic.request()
	for i := range max((g.Count-c.count)/c.traffic.ClientsPerConnection/nodes, 1) * nodes {
		l := &link{}
		if err := c.connect(l, g.Endpoints[i%nodes]); err != nil {
			return err
		}
		c.links = append(c.links, l)
	}
	for added := c.links[first:]; c.count < g.Count; c.count++ {
		l := added[c.count%len(added)]
		c.running.Go(func() {
			for !c.stopped.Load() {
				if err := request.do(context.Background(), l.conn.Load()); err != nil {
					c.fail(err, request.write)
					time.Sleep(retryAfter)
				} else {
					c.ok.Add(1)
				}
			}
		})
	}
	return nil
}

func (c *clients) fail(err error, write bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failed.add(err, write)
}

// Share moves an equal share of the connections to a new node, as a load balancer would. Requests in flight finish where they are.
func (c *clients) Share(joined string, _ *bool) error {
	count := map[string]int{}
	for _, l := range c.links {
		count[l.endpoint]++
	}
	for range len(c.links) / (len(count) + 1) {
		l := slices.MaxFunc(c.links, func(a, b *link) int { return count[a.endpoint] - count[b.endpoint] })
		count[l.endpoint]--
		if err := c.connect(l, joined); err != nil {
			return err
		}
	}
	return nil
}

// Watch returns when the watchers exist. Each gets every event of the flood's prefix.
func (c *clients) Watch(g Group, _ *bool) error {
	const perStream = 100
	ctx, cancel := context.WithCancel(context.Background())
	c.unwatch = cancel
	defer time.AfterFunc(stepTimeout, cancel).Stop()
	create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
		Key: []byte(floodPrefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(floodPrefix)),
	}}}
	for i := 0; i*perStream < g.Count; i++ {
		conn, err := dial(c.traffic.As, g.Endpoints[i%len(g.Endpoints)])
		if err != nil {
			return err
		}
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		if err != nil {
			return err
		}
		count := min(perStream, g.Count-i*perStream)
		for range count {
			if err := stream.Send(create); err != nil {
				return err
			}
		}
		for range count {
			if resp, err := stream.Recv(); err != nil {
				return err
			} else if resp.Canceled {
				return fmt.Errorf("a watcher was refused: %s", resp.CancelReason)
			}
		}
		c.running.Go(func() { c.receive(ctx, stream) })
	}
	return nil
}

func (c *clients) receive(ctx context.Context, stream pb.Watch_WatchClient) {
	for {
		resp, err := stream.Recv()
		if err != nil {
			if ctx.Err() == nil {
				c.fail(fmt.Errorf("a watch stream ended: %w", err), false)
			}
			return
		}
		if resp.Canceled {
			c.fail(fmt.Errorf("a watcher was canceled: %s", resp.CancelReason), false)
		}
		c.events.Add(int64(len(resp.Events)))
	}
}

// Sample counts the watchers' events if there are any watchers, and otherwise successful requests.
func (c *clients) Sample(_ bool, s *Sample) error {
	switch s.At = time.Since(c.began); {
	case c.unwatch != nil:
		s.Served = float64(c.events.Load())
	case c.traffic.Lists: // they finish together, too seldom for a steady rate
		s.Served = float64(c.received.Load()) / float64(c.traffic.Keys*c.traffic.ValueBytes)
	default:
		s.Served = float64(c.ok.Load())
	}
	return nil
}

// Stop starts no further request. Those in flight are not canceled, which would leave their outcome unknown.
func (c *clients) Stop(bool, *bool) error {
	if c.stopped.Store(true); c.unwatch != nil {
		c.unwatch()
	}
	return nil
}

// Finish stops, waits for the requests in flight, and returns all failures since the start.
func (c *clients) Finish(_ bool, failed *Failures) error {
	err := c.Stop(true, nil)
	c.running.Wait()
	*failed = c.failed
	return err
}
