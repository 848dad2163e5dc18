package host

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"braid/raftstore/raftid"
	"braid/region/regionpb"
	"braid/router/budget"
)

const (
	batchWorkers = 8
	// batchTime is how long a batch starts reads and waits for lagging replicas. The caller sends the
	// rest again, and so can tell a long batch from a store that hangs.
	batchTime = 250 * time.Millisecond
)

func (s *Server) handleReadBatch(ctx context.Context, from raftid.StoreID, requests [][]byte, reply replyFunc) {
	s.Pool.Heavy(ctx, func(err error) {
		if err != nil {
			reply(nil, err)
			return
		}
		account := s.Memory.account(from)
		data, err := regionpb.EncodeBatch(s.readBatch(ctx, account, requests))
		reply(data, err)
		s.Memory.replied(ctx, account, len(data))
	})
}

// readBatch answers a prefix of the requests.
func (s *Server) readBatch(ctx context.Context, account *budget.Account, requests [][]byte) [][]byte {
	ctx, cancel := context.WithTimeout(ctx, batchTime)
	defer cancel()
	responses := make([][]byte, len(requests))
	var started, size atomic.Int64
	var wg sync.WaitGroup
	for range min(batchWorkers, len(requests)) {
		wg.Go(func() {
			for ctx.Err() == nil && size.Load() < regionpb.BatchBytesMax {
				i := int(started.Add(1)) - 1
				if i >= len(requests) {
					return
				}
				var resp *regionpb.ReadResponse
				req, err := regionpb.DecodeReadRequest(requests[i])
				if err == nil {
					resp, err = s.readCharged(ctx, account, req)
				}
				responses[i] = encodeRead(resp, err)
				size.Add(int64(len(responses[i])))
			}
		})
	}
	wg.Wait()
	return responses[:min(int(started.Load()), len(responses))]
}

func encodeRead(resp *regionpb.ReadResponse, err error) []byte {
	var b []byte
	if resp != nil {
		b = make([]byte, 0, regionpb.ReadResponseSize(resp))
	}
	return regionpb.AppendReadResponse(b, resp, err)
}
