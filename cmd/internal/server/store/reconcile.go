package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/task"
	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region/host"
)

// reconcilePause, times the number of regions, separates two passes over the directory. Frequent changes then share
// a pass, and their cost stays a small share of a core at any size.
const reconcilePause = 10 * time.Microsecond

// reconcileLoop keeps the local replicas in line with the directory.
func (s *Store) reconcileLoop(ctx context.Context) {
	if s.awaitCurrentDirectory(ctx) != nil {
		return
	}
	for {
		if err := s.reconcile(); err != nil {
			s.cfg.Fail(err)
			return
		}
		if task.Sleep(ctx, time.Duration(len(s.cfg.Oracle.Regions()))*reconcilePause) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-s.wakeups[host.TaskReconcile]:
		}
	}
}

func (s *Store) reconcile() error {
	if err := s.reconcileSingle(); err != nil {
		return err
	}
	d := s.cfg.Oracle.Directory()
	if d == nil || d.Version == 0 {
		return nil
	}
	if d.ClusterID != s.cfg.ClusterID {
		return fmt.Errorf("the placement group describes cluster %x, this node belongs to %x", d.ClusterID, s.cfg.ClusterID)
	}
	s.compareSplits(d)
	if err := s.reconcileReplicas(d.Regions); err != nil {
		return err
	}
	s.nowReady()
	return nil
}

// compareSplits warns, once, when a new store has other regions than the flags of this node ask for:
// those of pd's first leader count.
func (s *Store) compareSplits(d *order.Directory) {
	if s.compared || len(s.cfg.SplitKeys) == 0 {
		return
	}
	s.compared = true
	var have [][]byte
	for i := range d.Regions {
		if start := d.Regions[i].Span.Start; len(start) > 0 && d.Regions[i].Origin.Region == 0 {
			have = append(have, start)
		}
	}
	want := s.cfg.SplitKeys
	missing := func(key []byte) bool {
		_, found := slices.BinarySearchFunc(have, key, bytes.Compare)
		return !found
	}
	// A restored cluster also has the boundaries of its backup.
	if slices.ContainsFunc(want, missing) || len(have) > len(want) && s.cfg.Restored == nil {
		s.cfg.Logger.Warn("ignoring --region-split-keys; the cluster was created with different keys",
			zap.String("given", config.FormatSplitKeys(want)), zap.String("store", config.FormatSplitKeys(have)))
	}
}

// reconcileSingle follows the member table in single-group mode. The directory is in the replica's state, so a
// joiner cannot learn of its replica from there.
func (s *Store) reconcileSingle() error {
	if d := s.cfg.Oracle.PDGroup(); d.ID == raftid.FirstRegion {
		return s.reconcileReplicas([]pdpb.Descriptor{*d})
	}
	return nil
}

// reconcileReplicas is Reconcile with errors that name the data directory.
func (s *Store) reconcileReplicas(list []pdpb.Descriptor) error {
	err := s.cfg.Host.Reconcile(list)
	if lost, ok := errors.AsType[*host.LostStateError](err); ok {
		return fmt.Errorf("the state in %s is gone, and nobody else has region %d: bring it back as it was", filepath.Join(s.cfg.DataDir, datadir.StateDir), lost.Region)
	}
	return err
}

// splitLoop starts the groups of replicas that splits create.
func (s *Store) splitLoop(ctx context.Context) {
	origin := time.Now()
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wakeups[host.TaskStartChildren]:
		case <-again:
		}
		retry, err := s.cfg.Host.StartChildren(time.Since(origin))
		if err != nil {
			s.cfg.Fail(err)
			return
		}
		if retry > 0 {
			again = time.After(retry)
		}
	}
}
