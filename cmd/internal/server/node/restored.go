package node

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"braid/cmd/internal/backup/etcddir"
	"braid/cmd/internal/backup/raise"
	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
)

// mayListMembers reports whether dir may make the cluster flags irrelevant. If it does not, a first start checks them.
func mayListMembers(dir string) bool {
	paths := []string{filepath.Join(dir, datadir.IdentityFile), filepath.Join(dir, datadir.RestoredFile), etcddir.Dir{Data: dir}.Database()}
	return slices.ContainsFunc(paths, func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	})
}

// openRestored reads what the locked data directory was restored or imported from.
func (n *Node) openRestored(ctx context.Context) error {
	if err := prepareStandby(n.cfg); err != nil {
		return err
	}
	if err := etcdImport(n.cfg, n.log).Run(ctx); err != nil {
		return err
	}
	return n.readRestored()
}

func (n *Node) readRestored() (err error) {
	n.restored, err = datadir.ReadRestored(n.cfg.DataDir)
	if err != nil {
		return err
	}
	return n.checkRestoredShare()
}

// etcdImport converts the data directory if etcd wrote it.
func etcdImport(cfg *config.Config, log *zap.Logger) *restore.Import {
	return &restore.Import{
		Dir: etcddir.Dir{Data: cfg.DataDir, WAL: cfg.WALDir}, PeerURLs: urlStrings(cfg.InitialAdvertisePeerURLs),
		ForceNewCluster: cfg.ForceNewCluster, Logger: log,
	}
}

// awaitRaise keeps the founder of a restored single-group cluster from serving the restored revision.
func (n *Node) awaitRaise(ctx context.Context) error {
	if n.restored == nil || n.restored.RaiseAbove == 0 || n.oracle.MultiGroup() {
		return nil
	}
	single := raise.SingleGroup{
		Restored: n.restored.Revision, Known: n.restored.RaiseAbove,
		Oracle: n.oracle, Host: n.host, Engine: n.engine, Logger: n.log,
	}
	return n.untilFatal(ctx, single.Await)
}

// restoredShare reports whether the data directory was restored with only this member's ranges.
func (n *Node) restoredShare() bool { return n.restored != nil && n.restored.Replicas > 0 }

// checkRestoredShare compares the flags with the layout that the restore assumed.
func (n *Node) checkRestoredShare() error {
	switch {
	case !n.restoredShare():
	case n.cfg.SingleGroup:
		return fmt.Errorf("data directory %s holds only this member's share of a backup: remove --single-group, or restore again with it", n.cfg.DataDir)
	case n.cfg.RegionReplicas != n.restored.Replicas:
		n.log.Info("using the --region-replicas of the restore", zap.Int("region-replicas", n.restored.Replicas))
	}
	return nil
}

// initialReplicas is the number of voters of a region in a new cluster.
func (n *Node) initialReplicas() int {
	switch {
	case n.restoredShare():
		return n.restored.Replicas
	case n.restored == nil || n.cfg.RegionReplicasGiven:
		return n.cfg.RegionReplicas
	}
	return cmp.Or(n.restored.RegionReplicas, n.cfg.RegionReplicas)
}
