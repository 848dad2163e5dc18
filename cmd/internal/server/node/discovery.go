package node

import (
	"context"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/discovery"
)

// discover fills in the initial cluster. A member that has joined restarts without DNS or the discovery service.
func (n *Node) discover(ctx context.Context) error {
	if !n.cfg.Discovery.Enabled() || n.cfg.Join.Enabled() || n.restored != nil && n.restored.Cluster != nil {
		return nil
	}
	if id, err := datadir.ReadIdentity(n.cfg.DataDir); err != nil || id != nil && !id.Joining {
		return err
	}
	resolved, err := discovery.Resolve(ctx, n.cfg)
	if err == nil {
		n.cfg = resolved
	}
	return err
}
