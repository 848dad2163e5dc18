package node

import (
	"context"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/recovery"
	"braid/cmd/internal/server/member/peering"
	"braid/internal/export"
	"braid/internal/raftid"
)

// recoverDataDir completes an interrupted recovery and applies --force-new-cluster. The directory is
// locked and not yet open.
func (n *Node) recoverDataDir(ctx context.Context) error {
	if err := recovery.Resume(n.cfg.DataDir); err != nil {
		return err
	}
	if err := datadir.LocateWAL(n.cfg.DataDir, n.cfg.WALDir); err != nil || !n.cfg.ForceNewCluster {
		return err
	}
	dial, err := n.dialConfig()
	if err != nil {
		return err
	}
	startup := peering.Startup{Flags: n.cfg, Dial: dial}
	return recovery.ForceNewCluster(ctx, n.cfg.DataDir, startup.CheckForce, n.log)
}

// exportLocal serves snapshots without a quorum.
func (n *Node) exportLocal(ctx context.Context, begin export.Begin, to export.Receiver) (int64, error) {
	rev, err := localState(n).Export(ctx, begin, to)
	return int64(rev), err
}

func localState(n *Node) recovery.Local {
	local := recovery.Local{Engine: n.engine, Regions: n.oracle.Regions(), PD: n.wal.Group(raftid.PDGroup), Peers: n.peers}
	local.Fence, _ = n.oracle.Settings.Settings()
	if status, ok := n.raft.Status(raftid.PDGroup); ok {
		local.PDCommitted = status.Committed
	}
	for _, r := range n.host.All() {
		local.Replicas = append(local.Replicas, r.Replica)
	}
	return local
}
