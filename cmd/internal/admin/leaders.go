package admin

import (
	"context"
	"fmt"
	"sync"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/admin/adminpb"
)

// LeaderDescriber is a Backend that can fetch the state of remote replicas.
type LeaderDescriber interface {
	// DescribeLeaders replaces the term, position and size of each region by its leader's, where that responds.
	DescribeLeaders(ctx context.Context, regions []Region)
}

// FetchLeaders implements DescribeLeaders with one call to each store that leads any of the regions. The store
// responds with DescribeReplicas. A store that fails leaves its regions unchanged, and is passed to failed.
func FetchLeaders(regions []Region, call func(store uint64, request []byte) ([]byte, error), failed func(store uint64, err error)) {
	led := map[uint64]map[uint64]*Region{}
	for i, r := range regions {
		if r.LeaderStore == 0 {
			continue
		}
		if led[r.LeaderStore] == nil {
			led[r.LeaderStore] = map[uint64]*Region{}
		}
		led[r.LeaderStore][r.ID] = &regions[i]
	}
	var wg sync.WaitGroup
	for store, byID := range led {
		wg.Go(func() {
			if err := fetchReplicas(byID, func(request []byte) ([]byte, error) { return call(store, request) }); err != nil {
				failed(store, err)
			}
		})
	}
	wg.Wait()
}

func fetchReplicas(byID map[uint64]*Region, call func(request []byte) ([]byte, error)) error {
	var request, response adminpb.ListRegionsResponse // the request has only ids
	for id := range byID {
		request.Regions = append(request.Regions, &adminpb.Region{Id: id})
	}
	data, err := proto.Marshal(&request)
	if err != nil {
		return err
	}
	if data, err = call(data); err != nil {
		return err
	}
	if err := proto.Unmarshal(data, &response); err != nil {
		return err
	}
	for _, w := range response.Regions {
		if r := byID[w.Id]; r != nil {
			r.Term, r.AppliedIndex, r.Revision, r.ItemsRetained, r.DiskBytes = w.Term, w.AppliedIndex, w.Revision, w.ItemsRetained, w.DiskBytes
		}
	}
	return nil
}

// DescribeReplicas responds to a request of FetchLeaders. describe fills in a region from the local replica, and
// reports whether there is one.
func DescribeReplicas(request []byte, describe func(*Region) bool) ([]byte, error) {
	var asked, response adminpb.ListRegionsResponse
	if err := proto.Unmarshal(request, &asked); err != nil {
		return nil, fmt.Errorf("invalid request for replica states: %w", err)
	}
	for _, w := range asked.Regions {
		if r := (Region{ID: w.Id}); describe(&r) {
			response.Regions = append(response.Regions, regionToWire(&r))
		}
	}
	return proto.Marshal(&response)
}
