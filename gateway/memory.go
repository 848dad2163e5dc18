package gateway

import (
	"cmp"
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/gateway/admission"
	"braid/internal/budget"
	"braid/router"
)

// MemoryLimits bound the memory of large messages, in bytes. Zero means the default.
type MemoryLimits struct {
	// ResponseMax is for one response, which needs twice its size. Default 4 GiB.
	ResponseMax int64
	// Responses is shared by all other responses that are being built. Default 128 MiB.
	Responses int64
	// SendOverhead is the share of its size, at most 1, that a response of over 4 MiB is charged in addition while it
	// is sent. It bounds the memory that slow clients can hold without lowering ResponseMax.
	SendOverhead float64
	// Events is for watch responses that clients have not received. Default 256 MiB.
	Events int64
	// Uploads is for large requests, and as much again for the beginnings of those that wait. Default 128 MiB.
	Uploads int64
}

const (
	// smallMessageBytes is the encoded size up to which a message bypasses the pools.
	smallMessageBytes = 32 << 10
	// grpcCopies and jsonCopies are the peak memory of a message as a multiple of its encoded size.
	grpcCopies = 2
	jsonCopies = 6
	// streamBytes is what an open RangeStream may have queued in small messages.
	streamBytes = 128 << 10
)

var (
	errResponseTooLarge = status.Error(codes.ResourceExhausted, "braid: response exceeds the memory budget; page the range with a limit, or raise --memory-budget-bytes")
	errResponsesBusy    = status.Error(codes.ResourceExhausted, "braid: too many large responses; retry later, or page the range with a smaller limit")
)

// pools are separate so that no kind of message can starve another.
type pools struct{ responses, events, uploads, streams *budget.Pool }

// memoryWait is how long a request waits for memory. Once admitted, it needs time to finish.
func memoryWait(cfg *Config) time.Duration { return cfg.RequestTimeout * 3 / 4 }

func newPools(cfg *Config, uploads *budget.Pool) pools {
	m := cfg.Memory
	// Waiting requests must leave room for small ones.
	wait, waiters := memoryWait(cfg), max(cfg.MaxInFlight/4, 1)
	events := cmp.Or(m.Events, 256<<20)
	return pools{
		responses: budget.NewPool(budget.Limits{
			Shared: cmp.Or(m.Responses, 128<<20), Max: cmp.Or(m.ResponseMax, 4<<30),
			Wait: wait, Waiters: waiters, Turns: max(runtime.GOMAXPROCS(0)/2, 1),
		}),
		events:  budget.NewPool(budget.Limits{Shared: events * 3 / 4, Max: events / 4}),
		uploads: uploads,
		// A stream keeps its place among the requests in flight for as long as its client likes.
		streams: budget.NewPool(budget.Limits{Shared: int64(max(waiters/2, 64)) * streamBytes, Max: streamBytes, Wait: wait, Waiters: waiters}),
	}
}

func (p pools) byName() map[string]*budget.Pool {
	return map[string]*budget.Pool{"responses": p.responses, "events": p.events, "uploads": p.uploads, "streams": p.streams}
}

// ResponseMemory returns the state of the pool that admits responses.
func (s *Server) ResponseMemory() budget.Stats { return s.pools.responses.Stats() }

func (s *Server) registerMemoryMetrics() {
	for name, p := range s.pools.byName() {
		stats := p.Stats
		if p == s.uploads.pool {
			stats = s.uploads.stats
		}
		labels := prometheus.Labels{"pool": name}
		gauge := func(name, help string, value func() int64) prometheus.Collector {
			return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, func() float64 { return float64(value()) })
		}
		s.cfg.Registry.MustRegister(
			gauge("braid_memory_pool_capacity_bytes", "Memory available to large messages.", func() int64 { return stats().Capacity }),
			gauge("braid_memory_pool_used_bytes", "Memory held by large messages.", func() int64 { return stats().Used }),
			gauge("braid_memory_pool_waiting", "Messages that wait for memory.", func() int64 { return int64(stats().Waiting) }),
			prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "braid_memory_pool_refused_total", Help: "Requests refused for lack of memory.", ConstLabels: labels},
				func() float64 { return float64(stats().Refused) }),
		)
	}
	s.cfg.Registry.MustRegister(prometheus.NewCounterFunc(
		prometheus.CounterOpts{Name: "braid_memory_stalled_clients_closed_total", Help: "Stalled or slow client connections that were closed to free memory."},
		func() float64 { return float64(s.transfers.evicted.Load()) }))
}

// openAccount prepares the account of a gRPC call's response. req may be nil.
func (s *Server) openAccount(ctx context.Context, a *budget.Account, req any) {
	conn := grpcConn(ctx)
	if conn == nil {
		to := s.trafficOf(ctx)
		if conn = to.conn; to.json != nil {
			a.Expansion = jsonCopies/grpcCopies - 1
		}
	}
	a.Pool, a.Client = s.pools.responses, s.pools.clientOf(conn, s.pools.responses)
	switch r := req.(type) {
	case *pb.RangeRequest:
		a.SetFlow(admission.FlowOf(r.Key))
	case *pb.TxnRequest:
		if router.ReadOnly(r) { // any other may hold locks
			a.SetFlow(admission.FlowOf(firstRead(r)))
		}
	}
}

// firstRead returns the first key of a read-only transaction.
func firstRead(r *pb.TxnRequest) []byte {
	switch {
	case len(r.Compare) > 0:
		return r.Compare[0].GetKey()
	case len(r.Success) > 0:
		return r.Success[0].GetRequestRange().GetKey()
	}
	return nil
}

// chargeResponse keeps a large response charged until it is sent, and returns it encoded.
func (s *Server) chargeResponse(ctx context.Context, account *budget.Account, req, resp any) (any, error) {
	m, ok := resp.(proto.Message)
	if !ok {
		return resp, nil
	}
	size := proto.Size(m)
	if size <= smallMessageBytes {
		return resp, nil
	}
	to := s.trafficOf(ctx)
	cost := grpcCopies * int64(size)
	if to.json != nil {
		cost = jsonCopies * max(int64(size), account.Bytes()/grpcCopies)
	}
	// A write has taken effect by now, so its response must not be refused.
	if onlyReads(req) {
		if err := account.Grow(ctx, cost-account.Bytes()); err != nil {
			return nil, toStatus(err)
		}
	}
	t := s.transfers.start(to, s.pools.responses, account.Seal(cost))
	if to.json != nil {
		t.size = int64(size)
		to.charged.Store(true)
		context.AfterFunc(to.json, t.delivered)
		return resp, nil
	}
	if onlyReads(req) && size > 4*pieceBytes { // a write's response may be shared with its region
		return t.encodeHuge(m, size, s.cfg.Memory.SendOverhead)
	}
	return t.encode(m, size)
}

func onlyReads(req any) bool {
	switch r := req.(type) {
	case *pb.RangeRequest, *pb.LeaseTimeToLiveRequest, *pb.LeaseLeasesRequest:
		return true
	case *pb.TxnRequest:
		return router.ReadOnly(r)
	}
	return false
}

// rangeStreams paces the open RangeStreams. Hundreds that nobody reads would otherwise fill the run queue and the heap.
type rangeStreams struct {
	open      atomic.Int32
	turnstile *turnstile
}

// streamRange runs a RangeStream. Its account is sealed before each send, which may block.
func (s *Server) streamRange(ctx context.Context, r *pb.RangeRequest, stream pb.KV_RangeStreamServer, place *slot, rate *streamRate, access *streamAccess) error {
	pool, to := s.pools.responses, s.trafficOf(ctx)
	began := time.Now()
	open, err := s.pools.streams.AcquireAfter(ctx, s.pools.clientOf(to.conn, s.pools.streams), streamBytes, place.waited)
	if err != nil {
		return err
	}
	sending := &traffic{conn: to.conn, overHTTP: true} // it too waits for the client only in a send
	defer s.transfers.start(sending, s.pools.streams, open).end()
	if err := s.limits.enter(ctx, place.flow, place); err != nil { // only now, or waiting streams could fill the gate
		return err
	}
	place.taken = true
	defer s.limits.gate.Leave(&place.Request, false)
	s.ranges.open.Add(1)
	defer s.ranges.open.Add(-1)
	s.metrics.ranges.Inc()
	call := budget.NewContext(ctx, pool)
	account := &call.Account
	s.openAccount(ctx, account, r)
	account.Waited = place.waited + time.Since(began)
	defer account.Reset()
	var whole *transfer // a sorted range is read completely before its first chunk
	err = s.cfg.KV.RangeStream(call, r, rate.pace(ctx, place, access.guard(func(resp *pb.RangeResponse) error {
		account.Waited = 0 // each chunk has a patience of its own
		m := &pb.RangeStreamResponse{RangeResponse: resp}
		if resp.Header != nil {
			s.header.fill(resp.Header)
		}
		if whole == nil && r.SortTarget != pb.RangeRequest_KEY {
			whole = s.transfers.start(to, pool, account.Seal(account.Bytes()))
		}
		size := proto.Size(m)
		defer s.ranges.turnstile.pass(1 + size/admission.BytesPerUnit)
		defer sending.endWait()
		if sending.beginWait(); size <= smallMessageBytes {
			account.Reset()
			to.progress()
			return stream.Send(m)
		}
		t := s.transfers.start(to, pool, account.Seal(grpcCopies*int64(size)))
		// With more streams than processors, reading ahead of a client only takes memory.
		if err := s.send(t, stream, m, size); err != nil || resp.Header != nil || int(s.ranges.open.Load()) <= s.ranges.turnstile.procs {
			return err
		}
		clear(resp.Kvs) // they are no longer charged
		select {
		case <-t.ended:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})))
	if whole != nil {
		whole.end()
	}
	if err == nil {
		open.Delivered()
	}
	return err
}
