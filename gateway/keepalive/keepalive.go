// Package keepalive serves LeaseKeepAlive streams. The renewals of a stream run concurrently, in one queue per
// region, so neither the round trip to a region's leader nor a region without a quorum limits the others.
//
// Every request gets one response. Responses are sent in request order, as in etcd, except that a renewal that
// takes longer than Config.Overtake is passed by later ones. Responses for one lease never pass each other.
package keepalive

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/pd/pdpb"
)

const (
	// runningMax bounds the renewals of one region that run on a node, beyond one per stream. It allows
	// 25,000 a second if each takes 160 ms.
	runningMax = 4096
	// A stream is not read while orderedMax requests wait for their turn, or leasesMax leases for a renewal.
	orderedMax = 16 << 10
	leasesMax  = 128 << 10
)

// Renew renews one lease. It returns rpctypes.ErrGRPCTimeout when its time is up. Any other error ends the stream.
type Renew func(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error)

// Config makes a Server.
type Config struct {
	// Region returns the region that keeps a lease's time. It must not block.
	Region func(id int64) pdpb.RegionID
	// Overtake is how long a request holds back the responses to later ones.
	Overtake time.Duration
	// Go starts a goroutine that ends with its stream.
	Go func(func())
}

// Stream is the server's side of a LeaseKeepAlive call.
type Stream interface {
	Context() context.Context
	Recv() (*pb.LeaseKeepAliveRequest, error)
	Send(*pb.LeaseKeepAliveResponse) error
}

// Server serves the streams of a node.
type Server struct {
	cfg Config

	mu      sync.Mutex
	running map[pdpb.RegionID]int
}

// New returns a server.
func New(cfg Config) *Server { return &Server{cfg: cfg, running: map[pdpb.RegionID]int{}} }

// acquire takes one of a region's slots; with force, even if none is free.
func (s *Server) acquire(region pdpb.RegionID, force bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !force && s.running[region] >= runningMax {
		return false
	}
	s.running[region]++
	return true
}

func (s *Server) release(region pdpb.RegionID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running[region]--; s.running[region] == 0 {
		delete(s.running, region)
	}
}

// renewal answers the requests for a lease that arrived before it started. A later request needs a later renewal,
// because its client counts the TTL from no earlier than the request.
type renewal struct {
	id      int64
	region  pdpb.RegionID
	next    *renewal // of the same lease; starts when this one is done
	started bool
	done    bool
	passed  int    // its requests that have left session.ordered unanswered
	renewed uint64 // session.renewed when it started

	// Written by its goroutine, and read after that has sent the renewal to session.results.
	resp *pb.LeaseKeepAliveResponse
	err  error
}

type request struct {
	renewal *renewal
	arrived time.Time
}

type regionQueue struct {
	waiting []*renewal
	running int
}

// session is the state of one stream. The goroutine that calls Serve owns it.
type session struct {
	server  *Server
	stream  Stream
	renew   Renew
	ctx     context.Context
	results chan *renewal
	ordered []request
	leases  map[int64]*renewal // the oldest unfinished renewal of each lease
	regions map[pdpb.RegionID]*regionQueue
	renewed uint64 // successful renewals
}

// Serve answers a stream until the client has closed it and got every response, or until an error.
func (s *Server) Serve(stream Stream, renew Renew) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	c := &session{
		server: s, stream: stream, renew: renew, ctx: ctx, results: make(chan *renewal),
		leases: map[int64]*renewal{}, regions: map[pdpb.RegionID]*regionQueue{},
	}
	ids := make(chan int64)
	var recvErr error // read after ids is closed
	s.cfg.Go(func() {
		defer close(ids)
		recvErr = receive(ctx, stream, ids)
	})
	overtake := time.NewTimer(s.cfg.Overtake)
	defer overtake.Stop()
	for open := true; open || len(c.leases) > 0; {
		incoming := ids
		if !open || len(c.ordered) >= orderedMax || len(c.leases) >= leasesMax {
			incoming = nil
		}
		var overdue <-chan time.Time
		if len(c.ordered) > 0 {
			overtake.Reset(s.cfg.Overtake - time.Since(c.ordered[0].arrived))
			overdue = overtake.C
		}
		var err error
		select {
		case id, ok := <-incoming:
			if open = ok; ok {
				c.add(id)
			} else {
				err = recvErr
			}
		case r := <-c.results:
			err = c.finish(r)
		case <-overdue:
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err == nil {
			err = c.flush()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func receive(ctx context.Context, stream Stream, ids chan<- int64) error {
	for {
		req, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		select {
		case ids <- req.ID:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (c *session) add(id int64) {
	r := c.leases[id]
	switch {
	case r == nil:
		r = &renewal{id: id}
		c.enqueue(r)
	case r.started:
		if r.next == nil {
			r.next = &renewal{id: id}
		}
		r = r.next
	}
	c.ordered = append(c.ordered, request{r, time.Now()})
}

func (c *session) enqueue(r *renewal) {
	c.leases[r.id] = r
	r.region = c.server.cfg.Region(r.id)
	q := c.regions[r.region]
	if q == nil {
		q = &regionQueue{}
		c.regions[r.region] = q
	}
	q.waiting = append(q.waiting, r)
	c.start(r.region)
}

// start runs as many of a region's waiting renewals as there are slots. A stream always gets one, whose end
// makes it try again.
func (c *session) start(region pdpb.RegionID) {
	q := c.regions[region]
	for len(q.waiting) > 0 && c.server.acquire(region, q.running == 0) {
		r := q.waiting[0]
		q.waiting[0], q.waiting = nil, q.waiting[1:]
		q.running++
		r.started, r.renewed = true, c.renewed
		c.server.cfg.Go(func() {
			r.resp, r.err = c.renew(c.ctx, r.id)
			c.server.release(region)
			select {
			case c.results <- r:
			case <-c.ctx.Done():
			}
		})
	}
	if q.running == 0 {
		delete(c.regions, region)
	}
}

func (c *session) finish(r *renewal) error {
	c.regions[r.region].running--
	c.start(r.region)
	if errors.Is(r.err, rpctypes.ErrGRPCTimeout) && c.renewed > r.renewed {
		// Ending the stream would interrupt the leases that it does renew.
		c.enqueue(r)
		return nil
	}
	r.done = true
	if r.err == nil {
		c.renewed++
	}
	if delete(c.leases, r.id); r.next != nil {
		c.enqueue(r.next)
	}
	for ; r.passed > 0; r.passed-- {
		if err := c.respond(r); err != nil {
			return err
		}
	}
	return nil
}

// flush sends the responses whose turn has come.
func (c *session) flush() error {
	for len(c.ordered) > 0 {
		switch head := c.ordered[0]; {
		case head.renewal.done:
			if err := c.respond(head.renewal); err != nil {
				return err
			}
		case time.Since(head.arrived) >= c.server.cfg.Overtake:
			head.renewal.passed++
		default:
			return nil
		}
		c.ordered[0], c.ordered = request{}, c.ordered[1:]
	}
	return nil
}

func (c *session) respond(r *renewal) error {
	if r.err != nil {
		return r.err
	}
	return c.stream.Send(r.resp)
}
