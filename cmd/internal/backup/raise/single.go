package raise

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/oracle"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/host"
	"braid/region/regionpb"
)

const (
	pollInterval = 20 * time.Millisecond
	// stepTimeout ends an attempt whose leader has lost its quorum.
	stepTimeout = 5 * time.Second
)

// SingleGroup raises the revision of a cluster that was restored in single-group mode. Each member of such a cluster
// bootstraps by itself, so its leader logs an empty import instead, and then a compaction.
type SingleGroup struct {
	// Restored is the revision and the floor of the restore, and Known the argument of Above.
	Restored, Known mvcc.Revision
	Oracle          *oracle.Oracle
	Host            *host.Host
	Engine          mvcc.Reader
	Logger          *zap.Logger
}

// Await returns once the revision is raised and compacted. A founder must not serve clients before. Any leader can
// continue the work, and the import applies only to the restored revision, so it happens once.
func (s SingleGroup) Await(ctx context.Context) error {
	var logged time.Time
	for {
		mark := s.Oracle.Mark()
		if mark.Floor > s.Restored {
			return nil
		}
		written, err := s.written(ctx, mark.Rev)
		if written || err != nil {
			return err
		}
		err = s.step(ctx, mark)
		if err != nil && time.Since(logged) > stepTimeout {
			logged = time.Now()
			s.Logger.Warn("failed to raise the restored revision; retrying", zap.Error(err))
		}
		err = task.Sleep(ctx, pollInterval)
		if err != nil {
			return err
		}
	}
}

var errFound = errors.New("found a change")

// written reports whether clients have written without a raise, because an older release started the cluster.
func (s SingleGroup) written(ctx context.Context, current mvcc.Revision) (bool, error) {
	if current <= s.Restored {
		return false, nil
	}
	err := s.Engine.Events(ctx, s.Restored+1, s.Restored+1, mvcc.Span{}, func(*mvcc.Version) error { return errFound })
	if errors.Is(err, errFound) {
		return true, nil
	}
	return false, err
}

// step does nothing on a follower.
func (s SingleGroup) step(ctx context.Context, mark pdpb.Mark) error {
	replica := s.Host.Served(raftid.FirstRegion)
	if replica == nil || !replica.Leading() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if mark.Rev > s.Restored {
		_, err := s.Oracle.Compact(ctx, int64(mark.Rev), pdpb.CompactHash{})
		if err != nil && !errors.Is(err, regionpb.ErrorOf(regionpb.Compacted)) {
			return fmt.Errorf("failed to compact at revision %d: %w", mark.Rev, err)
		}
		return nil
	}
	done := make(chan error, 1)
	replica.Write(&region.Write{
		Import: &regionpb.Import{Base: s.Restored, Count: uint64(Above(s.Known, time.Now()) - s.Restored), Sparse: true},
		Fence:  mark.Fence, Done: ctx.Done(), Reply: func(_ *pb.TxnResponse, err error) { done <- err },
	})
	select {
	case err := <-done:
		if errors.Is(err, region.ErrImportMisplaced) { // an earlier attempt has succeeded
			return nil
		}
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
