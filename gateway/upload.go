package gateway

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/semaphore"

	"braid/router/budget"
)

// Flow control windows for what clients send. They are fixed, because gRPC sizes a growing window with pings: nearly
// one per request on a quiet connection.
const (
	// A stream may send its window before it is admitted. A larger message takes one more round trip.
	streamWindowMin, streamWindowMax = 64 << 10, 1 << 20
	// gRPC returns a connection's window as data arrives, so this bounds no memory.
	connWindowBytes = 4 << 20

	// net/http returns a connection's window only as handlers read. Waiting streams must leave some of it to the
	// admitted ones, or those could never finish.
	httpStreamWindowBytes = 128 << 10
	httpConnWindowBytes   = 4<<20 - 1
	httpConnWaitersMax    = httpConnWindowBytes / httpStreamWindowBytes * 3 / 4
)

// uploads admits large requests before they are read. A request gets all of its memory at once and holds none while
// it waits, so requests cannot deadlock. It is safe for concurrent use.
type uploads struct {
	pool      *budget.Pool
	wait      time.Duration
	window    int64 // of a gRPC stream
	connShare int64 // bytes that may be arriving on one connection
	queuedMax int64

	queued  atomic.Int64 // bytes that waiting requests may have sent
	waiting atomic.Int64
	refused atomic.Uint64
}

// connUploads is a connection's part of uploads.
type connUploads struct {
	once     sync.Once
	arriving *semaphore.Weighted
	waiting  atomic.Int64
}

func newUploads(cfg *Config) *uploads {
	bytes := cmp.Or(cfg.Memory.Uploads, 128<<20)
	return &uploads{
		pool:      budget.NewPool(budget.Limits{Shared: bytes / 2, Max: bytes / 2}),
		wait:      memoryWait(cfg),
		window:    min(max(bytes/512, streamWindowMin), streamWindowMax),
		connShare: max(bytes/8, 1),
		queuedMax: bytes,
	}
}

// stats includes the requests that wait for their connection's share.
func (u *uploads) stats() budget.Stats {
	s := u.pool.Stats()
	s.Waiting, s.Refused = int(u.waiting.Load()), u.refused.Load()
	return s
}

// admit waits until a request of size bytes, which takes cost bytes of memory, may be read. The caller must call
// arrived once it has stopped reading, and release the hold when the request's memory is free.
func (u *uploads) admit(ctx context.Context, from *flow, size, cost int64) (hold *budget.Hold, arrived func(), err error) {
	conn := new(connUploads)
	if from.conn != nil {
		conn = &from.conn.uploads
	}
	conn.once.Do(func() { conn.arriving = semaphore.NewWeighted(u.connShare) })

	buffered := min(size, smallMessageBytes+u.window)
	queued, connWaiting := u.queued.Add(buffered), conn.waiting.Add(1)
	defer u.queued.Add(-buffered)
	defer conn.waiting.Add(-1)
	queuedMax := u.queuedMax
	if connWaiting == 1 { // so that one connection cannot fill the queue for all others
		queuedMax += queuedMax / 4
	}
	if queued > max(queuedMax, buffered) || from.overHTTP && connWaiting > httpConnWaitersMax {
		return nil, nil, u.refuse(ctx)
	}
	u.waiting.Add(1)
	defer u.waiting.Add(-1)

	wctx, cancel := context.WithTimeout(ctx, u.wait)
	defer cancel()
	share := min(size, u.connShare)
	if conn.arriving.Acquire(wctx, share) != nil {
		return nil, nil, u.refuse(ctx)
	}
	if hold, err = u.pool.Acquire(wctx, cost); err != nil {
		conn.arriving.Release(share)
		return nil, nil, u.refuse(ctx)
	}
	return hold, func() { conn.arriving.Release(share) }, nil
}

func (u *uploads) refuse(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	u.refused.Add(1)
	return rpctypes.ErrTooManyRequests
}

// upload is a large request that has been admitted. A nil upload is a small one.
type upload struct {
	*transfer
	returnShare func()
}

// beginUpload admits a request. Until it has arrived, it counts as stalled: a sender that merely trickles would
// otherwise keep its memory from others for as long as it liked.
func (s *Server) beginUpload(ctx context.Context, from *flow, size, cost int64) (*upload, error) {
	hold, arrived, err := s.uploads.admit(ctx, from, size, cost)
	if err != nil {
		return nil, err
	}
	return &upload{s.transfers.start(&flow{conn: from.conn}, s.uploads.pool, hold), arrived}, nil
}

// arrived must be called once, when reading has ended.
func (u *upload) arrived() {
	if u != nil {
		u.flow.endWait()
		u.returnShare()
	}
}

// release frees the request's memory. It may be called more than once.
func (u *upload) release() {
	if u != nil {
		u.end()
	}
}
