package node

import (
	"context"
	"fmt"
	"os"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/etcddir"
	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/standby"
	"braid/gateway/auth"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// foundsStandby reports whether the data directory is the empty one of a standby's founder. It refuses one with other data.
func foundsStandby(cfg *config.Config) (bool, error) {
	if !cfg.Standby.Enabled() {
		return false, nil
	}
	restored, err := datadir.ReadRestored(cfg.DataDir)
	if err != nil || restored.IsStandby() {
		return false, err
	}
	id, err := datadir.ReadIdentity(cfg.DataDir)
	if err == nil && id != nil && id.Mode != pdpb.SingleGroup.String() {
		return false, standby.ErrNotNew
	}
	if err != nil || id != nil {
		return false, err // the cluster's settings tell whether it is a standby
	}
	if _, err := os.Stat(etcddir.Dir{Data: cfg.DataDir}.Database()); err == nil || restored != nil {
		return false, standby.ErrNotNew
	}
	_, err = standby.SourceConfig(&cfg.Standby, nil)
	return err == nil && cfg.NewCluster(), err
}

// prepareStandby makes the empty, locked data directory of a founder that of a standby.
func prepareStandby(cfg *config.Config) error {
	if founds, err := foundsStandby(cfg); !founds {
		return err
	}
	settings, err := standby.InitialSettings()
	if err != nil {
		return err
	}
	return restore.Standby(cfg.DataDir, settings, cfg.Log())
}

func (n *Node) openStandby() {
	source, err := standby.SourceConfig(&n.cfg.Standby, n.log)
	n.standby = standby.New(standby.Config{
		ClusterID: n.cluster, Source: source, SourceError: err, SingleGroup: n.cfg.SingleGroup, AcceptOutdatedUsers: n.cfg.Standby.AcceptOutdatedUsers,
		CheckRoot: func(ctx context.Context) error {
			_, err := n.users.Check(ctx, 0, (*auth.View).IsAdminPermitted)
			return err
		},
		Scratch:  changes.Scratch{Dir: n.dataDir.Locate(snapshotDir(n.cfg)), Free: n.space.SnapshotBytesMax},
		Settings: n.oracle.Settings, Cluster: n.oracle, Engine: n.engine, Keys: n.engine.LiveKeys, Convert: n.membership.Convert,
		Peers: n.peers, Leader: n.oracle.KnownLeader, RequestTimeout: n.requestTimeout(), Registry: n.registry, Logger: n.log,
		Replica: func() standby.Replica {
			if r := n.host.Served(raftid.FirstRegion); r != nil {
				return r
			}
			return nil
		},
		Room: func() error {
			if available, full := n.store.Disk.DiskFull(); full {
				return fmt.Errorf("member %s has only %d bytes of disk space left", n.self, available)
			}
			if alarms := n.users.Alarms(); len(alarms) > 0 {
				return fmt.Errorf(`the standby has a %s alarm for member %x: remove its cause, then run "etcdctl alarm disarm" against the standby, not its source`,
					alarms[0].Alarm, alarms[0].MemberID)
			}
			return nil
		},
	})
}
