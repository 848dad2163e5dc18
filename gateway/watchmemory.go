package gateway

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/internal/budget"
	"braid/watchsvc"
)

// Clients resume a watch after Unavailable.
var errWatchBusy = status.Error(codes.Unavailable, "braid: too many large responses; resume the watch later")

// watchMemory is the memory of one watch stream, owned by its sending goroutine. Ordinary responses
// use the events pool. A huge revision resembles an unpaged range, and uses the responses pool.
type watchMemory struct {
	s       *Server
	traffic *traffic

	reserved *budget.Hold   // for a read of the history; the next large response takes it over
	account  budget.Account // of a huge revision that is being read
	huge     *transfer      // of a huge revision that is being sent
}

// Reserve implements watchsvc.Memory.
func (m *watchMemory) Reserve(ctx context.Context, bytes int) (err error) {
	m.release()
	pool := m.s.pools.events
	m.reserved, err = pool.AcquireFor(ctx, m.s.pools.clientOf(m.traffic.conn, pool), int64(bytes), 1)
	return err
}

// Grow implements watchsvc.Memory.
func (m *watchMemory) Grow(ctx context.Context, bytes int) error {
	m.endHuge() // or the stream could wait for itself
	err := m.account.Grow(ctx, grpcCopies*int64(bytes))
	m.unreserve()
	switch {
	case errors.Is(err, budget.ErrTooLarge):
		m.account.Reset()
		return watchsvc.ErrRevisionTooLarge
	case errors.Is(err, budget.ErrBusy):
		return errWatchBusy
	}
	return err
}

func (m *watchMemory) unreserve() {
	m.reserved.Release()
	m.reserved = nil
}

func (m *watchMemory) endHuge() {
	if m.huge != nil {
		m.huge.end()
		m.huge = nil
	}
}

func (m *watchMemory) release() {
	m.unreserve()
	m.endHuge()
	m.account.Reset()
}

// sendResponse sends a response, after waiting for memory if it is large. Whatever stays charged
// while it waits for the client is a transfer, and so can be evicted.
func (ws *watchStream) sendResponse(wr *pb.WatchResponse) error {
	m, pools := &ws.memory, ws.s.pools
	if bytes := m.account.Bytes(); bytes > 0 {
		m.endHuge()
		m.huge = ws.s.transfers.start(m.traffic, pools.responses, m.account.Seal(bytes/grpcCopies))
	}
	size := encodedSizeBound(wr)
	if size > smallMessageBytes {
		size = proto.Size(wr)
	}
	if size <= smallMessageBytes {
		if m.unreserve(); m.huge != nil {
			m.traffic.progress()
		}
		return ws.sendEvents(wr)
	}
	ws.quick = false
	if m.huge != nil {
		return ws.s.sendCharged(ws.s.charge(m.traffic, pools.responses, int64(size)), ws.grpc, wr, size)
	}
	if m.reserved == nil {
		if err := m.Reserve(ws.grpc.Context(), grpcCopies*size); err != nil {
			return err
		}
	}
	t := ws.s.transfers.start(m.traffic, pools.events, m.reserved)
	m.reserved = nil
	return ws.s.send(t, ws.grpc, wr, size)
}

// eventNumbersBytes bounds the encoded numbers of an event.
const eventNumbersBytes = 128

// encodedSizeBound is a cheap upper estimate of the events' size.
func encodedSizeBound(wr *pb.WatchResponse) (size int) {
	for _, e := range wr.Events {
		size += 2*len(e.Kv.GetKey()) + len(e.Kv.GetValue()) + len(e.PrevKv.GetValue()) + eventNumbersBytes
	}
	return size
}

// lookUp reads previous values in batches, sized by the values so far: small events can have large ones.
func (ws *watchStream) lookUp(ctx context.Context, lookups []watchsvc.Lookup) error {
	const firstBatch, batchBytes = 32, 2 << 20
	uncharged := 0
	for n := firstBatch; len(lookups) > 0; {
		batch := lookups[:min(n, len(lookups))]
		if err := ws.s.cfg.Watches.Lookup(ctx, batch); err != nil {
			return err
		}
		bytes := 0
		for i := range batch {
			bytes += len(batch[i].Key) + len(batch[i].Version.Value) + eventNumbersBytes
		}
		if uncharged += bytes; uncharged > batchBytes {
			if err := ws.memory.Grow(ctx, uncharged); err != nil {
				return err
			}
			uncharged = 0
		}
		lookups, n = lookups[len(batch):], max(batchBytes/(bytes/len(batch)), 1)
	}
	return nil
}
