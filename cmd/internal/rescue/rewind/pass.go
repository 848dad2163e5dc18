package rewind

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rescue/changes"
	"braid/cmd/internal/rescue/extsort"
	"braid/cmd/internal/task"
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
	end     []byte // of the prefix's range
	target  extsort.Sorter
	keys    int64 // in target, once a pass has counted them
	ttls    map[int64]int64
	granted map[int64]bool
	opsMax  int // falls if the cluster refuses a transaction's size
	// confined says that the plan has found keys below the prefix and a slash. No pass then touches a neighbour.
	confined bool
}

func (j *job) directory() string { return strings.TrimSuffix(j.Prefix, "/") + "/" }

// isNeighbour reports a key such as /tenants/ab/x for the prefix /tenants/a.
func (j *job) isNeighbour(key []byte) bool {
	return string(key) != j.Prefix && !strings.HasPrefix(string(key), j.directory())
}

// plan counts the differences, and lists them in a dry run.
func (j *job) plan(ctx context.Context) (counts map[verb]int64, newest mvcc.Revision, err error) {
	counts = map[verb]int64{}
	var isDirectory bool
	var neighbour []byte
	selects := func(c change) bool {
		isDirectory = isDirectory || strings.HasPrefix(string(c.key), j.directory())
		if c.differs() && j.isNeighbour(c.key) {
			neighbour = c.key
		}
		return c.differs()
	}
	err = j.pass(ctx, "comparing", selects, func(_ context.Context, _ *grpc.ClientConn, batch []change) error {
		for _, c := range batch {
			counts[c.verb]++
			newest = max(newest, mvcc.Revision(c.read))
			if j.DryRun {
				fmt.Fprintf(j.Out, "%s %q\n", c.verb, c.key)
			}
		}
		return nil
	})
	if err == nil && isDirectory && neighbour != nil { // kube-apiserver's --etcd-prefix is written without the slash
		err = fmt.Errorf("the prefix %q would also change %q; pass %q, and restore other prefixes separately", j.Prefix, neighbour, j.directory())
	}
	j.confined = isDirectory
	return counts, newest, err
}

// apply writes the differences, first those that free space (J14).
func (j *job) apply(ctx context.Context) error {
	if err := j.pass(ctx, "deleting", func(c change) bool { return c.verb == verbDelete }, j.write); err != nil {
		return err
	}
	if err := j.pass(ctx, "shrinking", func(c change) bool { return c.shrinks }, j.write); err != nil {
		return err
	}
	return j.pass(ctx, "restoring", change.differs, j.write)
}

// verify must find no difference but keys that are missing together with their lease, which it counts.
func (j *job) verify(ctx context.Context) (expired int64, _ error) {
	err := j.pass(ctx, "verifying", change.differs, func(ctx context.Context, _ *grpc.ClientConn, batch []change) error {
		var leases []int64
		for _, c := range batch {
			leases = append(leases, c.lease)
		}
		slices.Sort(leases)
		ttls, err := j.cluster.LeaseTTLs(ctx, slices.Compact(leases))
		if err != nil {
			return err
		}
		for _, c := range batch {
			if c.verb != verbCreate || c.lease == 0 || ttls[c.lease] != 0 {
				return status.Errorf(codes.FailedPrecondition, "the key %q changed during the restore: stop the prefix's clients", c.key)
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

// pass hands on the selected changes in batches. After a failure it reads again from the first key that was not handled,
// until it has been stuck there for patience.
func (j *job) pass(ctx context.Context, step string, selects func(change) bool, handle func(context.Context, *grpc.ClientConn, []change) error) error {
	report, finish := j.Progress(j.Log, step)
	defer finish()
	from := []byte(j.Prefix)
	var stuck time.Time
	handled := func(key []byte) { from, stuck = mvcc.Key(key).End, time.Time{} }
	attempt := func(ctx context.Context, conn *grpc.ClientConn) error {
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
			if !selects(c) || j.confined && j.isNeighbour(c.key) {
				if len(batch) == 0 {
					handled(c.key)
				}
				return nil
			}
			n := 2*len(c.key) + len(c.value)
			if len(batch) >= j.opsMax || size+n > batchBytesMax {
				if err := flush(); err != nil {
					return err
				}
			}
			batch, size = append(batch, c), size+n
			return nil
		})
		if err != nil {
			return err
		}
		return flush()
	}
	for {
		err := j.cluster.Transfer(ctx, attempt)
		switch {
		case err == nil || ctx.Err() != nil || isFinal(err):
			return err
		case stuck.IsZero():
			stuck = time.Now()
			fmt.Fprintf(j.Log, "retrying for up to %v: %v\n", patience, err)
		case time.Since(stuck) > patience:
			return err
		}
		if err := task.Sleep(ctx, patience/100); err != nil {
			return err
		}
	}
}
