package gateway

import (
	"cmp"
	"context"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/internal/budget"
)

// Flow control windows for what clients send. They are fixed, because gRPC sizes a growing window with pings: nearly
// one per request on a quiet connection.
const (
	// A stream may send its window before it is admitted. A larger message takes one more round trip.
	streamWindowMin, streamWindowMax = 64 << 10, 1 << 20
	// gRPC returns a connection's window as data arrives, so this bounds no memory.
	connWindowBytes = 4 << 20

	// net/http returns a connection's window only as handlers read. Waiting streams must leave some of it to the
	// admitted ones, or those could never finish. A proxy's connection has the streams of many clients, so its window is
	// half of HTTP/2's maximum, and the upload queue bounds the memory. net/http documents 4 MiB, but accepts this.
	httpStreamWindowBytes = 128 << 10
	httpConnWindowBytes   = 1 << 30
	httpConnWaitersMax    = httpConnWindowBytes / httpStreamWindowBytes * 3 / 4
)

// uploads admits large requests before they are read. A request gets all of its memory at once and holds none while
// it waits, so requests cannot deadlock. It is safe for concurrent use.
type uploads struct {
	pool    *budget.Pool
	window  int64         // of a gRPC stream
	refused atomic.Uint64 // before they reached the pool
}

// placeBytes is what a waiting request may have sent for each place that it takes in the queue.
const placeBytes = 1 << 10

func newUploads(cfg *Config) *uploads {
	bytes := cmp.Or(cfg.Memory.Uploads, 128<<20)
	return &uploads{
		pool:   budget.NewPool(budget.Limits{Shared: bytes / 2, Max: bytes / 2, Wait: memoryWait(cfg), Waiters: int(max(bytes/placeBytes, 1))}),
		window: min(max(bytes/512, streamWindowMin), streamWindowMax),
	}
}

func (u *uploads) stats() budget.Stats {
	s := u.pool.Stats()
	s.Refused += u.refused.Load()
	return s
}

// upload is a large request that has been admitted. A nil upload is a small one.
type upload struct{ *transfer }

// beginUpload waits until a request of size bytes, which takes cost bytes of memory, may be read. Until it has arrived,
// it counts as stalled: a sender that merely trickles would otherwise keep its memory from others for as long as it liked.
func (s *Server) beginUpload(ctx context.Context, from *traffic, size, cost int64) (*upload, error) {
	u := s.uploads
	window := u.window
	if from.overHTTP && from.conn != nil {
		window = max(window, httpStreamWindowBytes)
		defer from.conn.uploading.Add(-1)
		if from.conn.uploading.Add(1) > httpConnWaitersMax {
			u.refused.Add(1)
			return nil, rpctypes.ErrTooManyRequests
		}
	}
	places := int(min(size, smallMessageBytes+window) / placeBytes)
	hold, err := u.pool.AcquireFor(ctx, s.pools.clientOf(from.conn, u.pool), cost, places)
	if err != nil {
		return nil, cmp.Or(ctx.Err(), rpctypes.ErrTooManyRequests)
	}
	return &upload{s.transfers.start(&traffic{conn: from.conn, upload: size}, u.pool, hold)}, nil
}

// arrived must be called once, when reading has ended. whole means that the sender did not give up.
func (u *upload) arrived(whole bool) {
	if u != nil {
		u.traffic.endWait()
		if whole {
			u.hold.Delivered()
		}
		u.hold.Detach()
	}
}

// release frees the request's memory. It may be called more than once.
func (u *upload) release() {
	if u != nil {
		u.end()
	}
}
