package rewind

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/endpoint"
	"braid/cmd/internal/base/task"
	"braid/internal/extsort"
	"braid/mvcc"
)

const (
	batchOpsMax   = 128              // the default of --max-txn-ops
	batchBytesMax = 256 << 10        // gRPC accepts this at any --max-request-bytes
	patience      = 30 * time.Second // outlasts an election, and the scan that finds a prefix below its quota again
)

// job is one restore. It belongs to one goroutine.
type job struct {
	Options
	cluster *changes.Source
	target  extsort.Sorter
	keys    int64     // in target, once a pass has counted them
	opsMax  int       // falls if the cluster refuses a transaction's size
	stuck   time.Time // when the first attempt failed since the last progress

	scope      scope
	leases     leases
	survivors  survivors
	confirmed  *plan // nil until the first write
	overwrites overwrites
}

// replaces reports whether the selected keys become equal to the target's.
func (j *job) replaces() bool { return !j.OnlyMissing && !j.Undo }

// fits reports whether a batch of some changes may take another, which brings it to a size.
func (j *job) fits(changes, size int) bool { return changes < j.opsMax && size <= batchBytesMax }

// apply writes the differences, first those that free space (J14).
func (j *job) apply(ctx context.Context) error {
	if err := j.pass(ctx, "deleting", func(c change) bool { return c.verb == verbDelete }, j.reportAndWrite); err != nil {
		return err
	}
	if err := j.pass(ctx, "shrinking", func(c change) bool { return c.growth < 0 }, j.reportAndWrite); err != nil {
		return err
	}
	return j.pass(ctx, "restoring", change.differs, j.reportAndWrite)
}

// verify must find no difference but keys that are missing together with their lease, which it counts.
func (j *job) verify(ctx context.Context) (expired int64, _ error) {
	err := j.pass(ctx, "verifying", change.differs, func(ctx context.Context, _ *grpc.ClientConn, batch []change) error {
		var leases []int64
		for _, c := range batch {
			leases = append(leases, j.leases.actual(c.lease))
		}
		slices.Sort(leases)
		ttls, err := j.cluster.LeaseTTLs(ctx, slices.Compact(leases))
		if err != nil {
			return err
		}
		for _, c := range batch {
			if c.verb != verbCreate || c.lease == 0 || ttls[j.leases.actual(c.lease)] != 0 {
				return status.Errorf(codes.FailedPrecondition, "the key %s changed during the restore: stop its clients", mvcc.QuoteKey(c.key))
			}
		}
		expired += int64(len(batch))
		return nil
	})
	return expired, err
}

// isFinal reports an error that another attempt would meet again.
func isFinal(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.FailedPrecondition, codes.PermissionDenied, codes.Unimplemented:
		return !changes.Is(err, rpctypes.ErrAuthOldRevision)
	}
	return false
}

// transfer runs an attempt that reads a stream, and waits out refusals (Z9). Each attempt must continue after the last.
func (j *job) transfer(ctx context.Context, attempt func(context.Context, *grpc.ClientConn) error) error {
	logged := false
	return j.cluster.Transfer(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		return endpoint.OutlastRefusals(ctx, func() error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			err := attempt(ctx, conn)
			if endpoint.Refused(err) && !logged {
				fmt.Fprintf(j.Log, "waiting for the cluster, which is busy: %s\n", status.Convert(err).Message())
				logged = true
			}
			return err
		})
	})
}

// pass hands on the selected changes in batches. After a failure it reads again from the first key that was not handled.
func (j *job) pass(ctx context.Context, step string, selects func(change) bool, handle func(context.Context, *grpc.ClientConn, []change) error) error {
	report, finish := j.Progress(j.Log, step)
	defer finish()
	var from []byte
	handled := func(key []byte) { from, j.stuck = mvcc.Key(key).End, time.Time{} }
	return j.persist(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		var batch []change
		var size int
		flush := func() error {
			if len(batch) == 0 {
				return nil
			}
			if err := handle(ctx, conn, batch); err != nil {
				return err
			}
			handled(batch[len(batch)-1].key)
			batch, size = nil, 0
			return nil
		}
		err := j.compare(ctx, conn, from, report, func(c change) error {
			if !selects(c) || j.scope.excludes(c.key) {
				if len(batch) == 0 {
					handled(c.key)
				}
				return nil
			}
			if !j.fits(len(batch), size+c.bytes()) {
				if err := flush(); err != nil {
					return err
				}
			}
			batch, size = append(batch, c), size+c.bytes()
			return nil
		})
		if err != nil {
			return err
		}
		return flush()
	})
}

// persist repeats an attempt until it has been stuck for patience.
func (j *job) persist(ctx context.Context, attempt func(context.Context, *grpc.ClientConn) error) error {
	j.stuck = time.Time{}
	for {
		err := j.transfer(ctx, attempt)
		switch {
		case err == nil || ctx.Err() != nil || isFinal(err):
			return err
		case j.stuck.IsZero():
			j.stuck = time.Now()
			fmt.Fprintf(j.Log, "retrying for up to %v: %v\n", patience, err)
		case time.Since(j.stuck) > patience:
			return err
		}
		if err := task.Sleep(ctx, patience/100); err != nil {
			return err
		}
	}
}
