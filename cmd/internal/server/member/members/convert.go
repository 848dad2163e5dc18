package members

import (
	"context"
	"fmt"

	"braid/pd/pdpb"
)

// Convert changes a single-group cluster to multi-group mode (V3), and returns once the placement group has
// ordered a request. It reports false if this node knew the cluster to be in that mode already.
func (s *Service) Convert(ctx context.Context) (converted bool, err error) {
	if d := s.cfg.Oracle.Directory(); d != nil && d.Mode == pdpb.MultiGroup {
		return false, nil
	}
	if err := s.submit(ctx, pdpb.Command{Kind: pdpb.Convert}); err != nil {
		return false, err
	}
	if err := s.Sync(ctx); err != nil {
		return true, fmt.Errorf("the cluster is converted, but its placement group has not responded yet: %w", err)
	}
	return true, nil
}
