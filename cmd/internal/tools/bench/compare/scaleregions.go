package compare

import (
	"context"
	"fmt"
	"sync/atomic"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin"
	"braid/cmd/internal/tools/bench"
)

// ScaleLayout describes where a cluster's replicas are.
type ScaleLayout struct {
	Regions int `json:"regions"`
	// PeersPerNode is the mean number of other nodes with which a node shares a region, among nodes with a replica.
	PeersPerNode float64 `json:"peers_per_node"`
}

func layoutOf(regions []*adminpb.Region) *ScaleLayout {
	stores, pairs := map[uint64]bool{}, map[[2]uint64]bool{}
	for _, r := range regions {
		for _, a := range r.Peers {
			stores[a.Store] = true
			for _, b := range r.Peers {
				if a.Store != b.Store {
					pairs[[2]uint64{a.Store, b.Store}] = true
				}
			}
		}
	}
	return &ScaleLayout{Regions: len(regions), PeersPerNode: float64(len(pairs)) / float64(max(len(stores), 1))}
}

func (s *servers) layout(ctx context.Context) (*ScaleLayout, error) {
	var regions []*adminpb.Region
	err := s.withAdmin(ctx, func(ctx context.Context, c adminpb.AdminClient) error {
		return admin.EachRegion(ctx, c, false, func(r *adminpb.Region) error {
			regions = append(regions, r)
			return nil
		})
	})
	if err != nil {
		return nil, fmt.Errorf("failed to list the regions: %w", err)
	}
	return layoutOf(regions), nil
}

// splitRegions splits a running cluster at the keys. As after a split by size, the new regions start on the nodes of the
// old one, and only the scheduler moves them.
func (s *servers) splitRegions(ctx context.Context, keys []string, progress func(bench.Progress)) error {
	conns, err := s.dial(ctx, 1)
	if err != nil {
		return err
	}
	defer bench.CloseAll(conns)
	c := adminpb.NewAdminClient(conns[0].ActiveConnection())
	var failed atomic.Int64
	for i, key := range keys {
		err := bench.Retry(ctx, &failed, func(ctx context.Context) error {
			_, err := c.SplitRegion(ctx, &adminpb.SplitRegionRequest{Key: []byte(key)})
			return err
		})
		if err != nil {
			return fmt.Errorf("failed to split at %q: %w", key, err)
		}
		progress(bench.Progress{Phase: "splitting", Done: float64(i+1) / float64(len(keys)), Failed: failed.Swap(0)})
	}
	return nil
}
