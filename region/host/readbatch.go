package host

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"braid/internal/budget"
	"braid/internal/raftid"
	"braid/region/regionpb"
)

const (
	batchWorkers = 8
	// batchTime is how long a batch waits for lagging replicas, and then how long it starts reads. The caller
	// sends the rest again, and so can tell a long batch from a store that hangs.
	batchTime = 250 * time.Millisecond
)

// batchRead is a read of a batch, or the reason why it cannot be served.
type batchRead struct {
	req *regionpb.ReadRequest
	err error
}

func (s *Server) handleReadBatch(ctx context.Context, from raftid.StoreID, requests [][]byte, reply replyFunc) {
	var reads []batchRead
	s.Pool.heavyAfter(ctx, func() error {
		reads = s.awaitBatch(ctx, requests)
		return nil
	}, func(err error) {
		if err != nil {
			reply(nil, err)
			return
		}
		account := s.Memory.account(from)
		data, err := regionpb.EncodeBatch(s.readBatch(ctx, account, reads))
		reply(data, err)
		s.Memory.replied(ctx, account, len(data))
	})
}

// awaitBatch waits for the replicas of a prefix of the requests, before the batch takes a slot or memory.
func (s *Server) awaitBatch(ctx context.Context, requests [][]byte) []batchRead {
	reads := make([]batchRead, len(requests))
	return reads[:runPrefix(ctx, len(reads), func(ctx context.Context, i int) bool {
		r := &reads[i]
		if r.req, r.err = regionpb.DecodeReadRequest(requests[i]); r.err == nil {
			r.err = s.awaitReadable(ctx, r.req)
		}
		return true
	})]
}

// readBatch answers a prefix of the reads.
func (s *Server) readBatch(ctx context.Context, account *budget.Account, reads []batchRead) [][]byte {
	responses := make([][]byte, len(reads))
	var size atomic.Int64
	return responses[:runPrefix(ctx, len(reads), func(ctx context.Context, i int) bool {
		var resp *regionpb.ReadResponse
		err := reads[i].err
		if err == nil {
			resp, err = s.readCharged(ctx, account, reads[i].req)
		}
		responses[i] = encodeRead(resp, err)
		return size.Add(int64(len(responses[i]))) < regionpb.BatchBytesMax
	})]
}

// runPrefix runs up to n steps concurrently, starting them in order until batchTime has passed or one returns
// false. It returns how many ran.
func runPrefix(ctx context.Context, n int, step func(ctx context.Context, i int) bool) int {
	ctx, cancel := context.WithTimeout(ctx, batchTime)
	defer cancel()
	var started atomic.Int64
	var full atomic.Bool
	var wg sync.WaitGroup
	for range min(batchWorkers, n) {
		wg.Go(func() {
			for ctx.Err() == nil && !full.Load() {
				i := int(started.Add(1)) - 1
				if i >= n {
					return
				}
				if !step(ctx, i) {
					full.Store(true)
				}
			}
		})
	}
	wg.Wait()
	return min(int(started.Load()), n)
}

func encodeRead(resp *regionpb.ReadResponse, err error) []byte {
	var b []byte
	if resp != nil {
		b = make([]byte, 0, regionpb.ReadResponseSize(resp))
	}
	return regionpb.AppendReadResponse(b, resp, err)
}
