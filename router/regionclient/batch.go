package regionclient

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
)

// batchReadsMax bounds the reads of one call.
const batchReadsMax = 1024

// storeBatch holds the reads for one store.
type storeBatch struct {
	places   []int // in the caller's list
	requests [][]byte
}

// ReadRemote implements router.Stores.
func (c *Client) ReadRemote(ctx context.Context, regions []pdpb.Descriptor, request func(i int) *regionpb.ReadRequest) []*regionpb.ReadResponse {
	batches := map[raftid.StoreID]storeBatch{}
	for i, store := range c.cover(regions) {
		if store != 0 {
			b := batches[store]
			batches[store] = storeBatch{append(b.places, i), append(b.requests, regionpb.AppendReadRequest(nil, request(i)))}
		}
	}
	responses := make([]*regionpb.ReadResponse, len(regions))
	var wg sync.WaitGroup
	for store, b := range batches {
		wg.Go(func() {
			if err := c.readBatch(ctx, store, b, responses); err != nil {
				c.cfg.Logger.Debug("batched read failed; reading regions one by one", zap.Stringer("store", store), zap.Error(err))
			}
		})
	}
	wg.Wait()
	return responses
}

// cover returns the store to ask for each region, or 0 if the region is local or unreachable. It chooses few stores,
// since a call costs more than a count. Each choice is among the replicas of one region: the best stores of all would
// be the same for every node.
func (c *Client) cover(regions []pdpb.Descriptor) []raftid.StoreID {
	candidates := make([][]raftid.StoreID, len(regions))
	served := map[raftid.StoreID][]int{}
	for i := range regions {
		d := &regions[i]
		if c.readsLocally(d) {
			continue
		}
		stores, preferred := c.readOrder(d, uint64(d.ID))
		candidates[i] = stores[:min(max(preferred, 1), len(stores))]
		for _, store := range candidates[i] {
			served[store] = append(served[store], i)
		}
	}
	chosen := make([]raftid.StoreID, len(regions))
	for i, stores := range candidates {
		if chosen[i] != 0 || len(stores) == 0 {
			continue
		}
		for _, store := range stores {
			served[store] = slices.DeleteFunc(served[store], func(j int) bool { return chosen[j] != 0 })
		}
		best := slices.MaxFunc(stores, func(a, b raftid.StoreID) int { return len(served[a]) - len(served[b]) })
		for _, j := range served[best] {
			chosen[j] = best
		}
	}
	return chosen
}

// readBatch calls a store until all reads are answered, one fails or the responses are too large.
func (c *Client) readBatch(ctx context.Context, store raftid.StoreID, b storeBatch, into []*regionpb.ReadResponse) (failed error) {
	for size := 0; len(b.requests) > 0 && size < regionpb.BatchBytesMax && failed == nil; {
		sent := min(len(b.requests), batchReadsMax)
		data, err := regionpb.EncodeBatch(b.requests[:sent])
		if err != nil {
			return err
		}
		if data, err = c.callReplica(ctx, call{to: store, method: rpcid.ReadBatch, payload: data}, c.timeout(readTimeout)); err != nil {
			return err
		}
		items, err := regionpb.DecodeBatch(data)
		if err != nil {
			return err
		}
		if len(items) == 0 || len(items) > sent {
			return fmt.Errorf("%d responses to %d reads", len(items), sent)
		}
		for i, item := range items {
			if into[b.places[i]], err = regionpb.DecodeReadResponse(item); err != nil {
				failed = err
			}
		}
		if failed == nil {
			router.Progress(ctx)
		}
		b, size = storeBatch{b.places[len(items):], b.requests[len(items):]}, size+len(data)
	}
	return failed
}
