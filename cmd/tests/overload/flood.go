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

	"braid/cmd/tests/proc"
)

// retryAfter is short, because a long back-off would end the overload.
const retryAfter = 5 * time.Millisecond

// flood is a set of clients that each send a request as soon as their last one has returned.
type flood struct {
	cluster *cluster
	request request
	// served counts what the flood is for: its successful requests, unless watch or countBytes replaced that.
	served      func() float64
	ok          atomic.Int64
	dialOptions []grpc.DialOption
	stopped     atomic.Bool

	clients           int
	links             []*link
	sending, watching sync.WaitGroup
	unwatch           func()

	mu     sync.Mutex
	failed failures
}

// link is a connection that can move to another node.
type link struct {
	node *proc.Node
	conn atomic.Pointer[grpc.ClientConn]
}

func (c *cluster) newFlood(r request) *flood {
	f := &flood{cluster: c, request: r, unwatch: func() {}}
	f.served = func() float64 { return float64(f.ok.Load()) }
	return f
}

func (f *flood) connect(l *link, n *proc.Node) error {
	conn, err := f.cluster.dial(n, f.dialOptions...)
	l.node = n
	l.conn.Store(conn)
	return err
}

// grow adds clients until there are total, with as many connections to each node.
func (f *flood) grow(ctx context.Context, total int) error {
	nodes, first := f.cluster.serving(), len(f.links)
	for i := range max((total-f.clients)/f.cluster.clientsPerConnection/len(nodes), 1) * len(nodes) {
		l := &link{}
		if err := f.connect(l, nodes[i%len(nodes)]); err != nil {
			return err
		}
		f.links = append(f.links, l)
	}
	for added := f.links[first:]; f.clients < total; f.clients++ {
		l := added[f.clients%len(added)]
		f.sending.Go(func() {
			for !f.stopped.Load() && ctx.Err() == nil {
				if err := f.request.do(ctx, l.conn.Load()); err != nil {
					f.fail(err, f.request.write)
					time.Sleep(retryAfter)
				} else {
					f.ok.Add(1)
				}
			}
		})
	}
	return nil
}

func (f *flood) fail(err error, write bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failed.add(err, write)
}

// share moves an equal share of the connections to a new node, as a load balancer would. Requests in flight finish where they are.
func (f *flood) share(joined *proc.Node) error {
	count := map[*proc.Node]int{}
	for _, l := range f.links {
		count[l.node]++
	}
	for range len(f.links) / len(f.cluster.serving()) {
		l := slices.MaxFunc(f.links, func(a, b *link) int { return count[a.node] - count[b.node] })
		count[l.node]--
		if err := f.connect(l, joined); err != nil {
			return err
		}
	}
	return nil
}

// countBytes makes responses count as they arrive. Large ones finish together, too seldom for a steady rate.
func (f *flood) countBytes(perResponse int) {
	var received atomic.Int64
	f.dialOptions = []grpc.DialOption{metered(&received, false)}
	f.served = func() float64 { return float64(received.Load()) / float64(perResponse) }
}

// watch returns when the watchers exist. Each gets every event of the flood's prefix.
func (f *flood) watch(ctx context.Context, watchers int) error {
	const perStream = 100
	ctx, f.unwatch = context.WithCancel(ctx)
	defer time.AfterFunc(stepTimeout, f.unwatch).Stop()
	var events atomic.Int64
	f.served = func() float64 { return float64(events.Load()) }
	create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
		Key: []byte(floodPrefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(floodPrefix)),
	}}}
	nodes := f.cluster.serving()
	for i := 0; i*perStream < watchers; i++ {
		conn, err := f.cluster.dial(nodes[i%len(nodes)])
		if err != nil {
			return err
		}
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		if err != nil {
			return err
		}
		count := min(perStream, watchers-i*perStream)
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
		f.watching.Go(func() { f.receive(ctx, stream, &events) })
	}
	return nil
}

func (f *flood) receive(ctx context.Context, stream pb.Watch_WatchClient, events *atomic.Int64) {
	for {
		resp, err := stream.Recv()
		if err != nil {
			if ctx.Err() == nil {
				f.fail(fmt.Errorf("a watch stream ended: %w", err), false)
			}
			return
		}
		if resp.Canceled {
			f.fail(fmt.Errorf("a watcher was canceled: %s", resp.CancelReason), false)
		}
		events.Add(int64(len(resp.Events)))
	}
}

// rate returns what was served per second while during ran.
func (f *flood) rate(during func() error) (float64, error) {
	began, before := time.Now(), f.served()
	err := during()
	return (f.served() - before) / time.Since(began).Seconds(), err
}

// stop starts no further request. Those in flight are not canceled, which would leave their outcome unknown.
func (f *flood) stop() {
	f.stopped.Store(true)
	f.unwatch()
}

// finish waits for the requests in flight, and returns all failures since the start.
func (f *flood) finish() failures {
	f.stop()
	f.sending.Wait()
	f.watching.Wait()
	return f.failed
}
