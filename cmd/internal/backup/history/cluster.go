package history

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/base/keyset"
	"braid/cmd/internal/base/task"
	"braid/internal/extsort"
	"braid/mvcc"
)

// progressInterval paces the requests for progress, which a member drops while a watch is catching up.
const progressInterval = 50 * time.Millisecond

// revisionBytes precede each key in the sorter.
const revisionBytes = 8

// FromCluster lists the changes that a cluster has not compacted. It needs only the permission to read the keys' ranges.
func FromCluster(ctx context.Context, cluster *changes.Source, o Options) (err error) {
	report, finish := o.Progress(o.Log, "reading the history")
	defer finish()
	r := replay{Options: &o, ranges: o.Keys.Ranges(), report: report, events: extsort.Sorter{Dir: os.TempDir()}}
	defer func() { err = errors.Join(err, r.events.Close()) }()
	// Only the probe has the timeout of a call.
	err = cluster.Call(ctx, func(bounded context.Context, conn *grpc.ClientConn) error {
		if err := r.probe(bounded, conn); err != nil {
			return err
		}
		return r.read(ctx, conn)
	})
	if changes.Is(err, rpctypes.ErrPermissionDenied) { // not wrapped, because the usual advice is the root role
		return failure.Denied.Errorf("%v (the user must be allowed to read each key, and all keys under each pattern up to its first *)", err)
	} else if err != nil {
		return err
	}
	if r.oldest > 1 {
		finish()
		fmt.Fprintf(o.Log, "the history before revision %d is compacted; a continuous backup may have it\n", r.oldest)
	}
	p := printer{Options: &o, clearProgress: finish}
	for v, err := range r.events.Versions(ctx) {
		if err != nil {
			return err
		}
		v.Key = v.Key[revisionBytes:]
		if err := p.print(v, 0, time.Time{}); err != nil {
			return err
		}
	}
	return p.finish([]Range{{FromRevision: r.oldest, ToRevision: r.head}})
}

// replay reads the history with one watch for each range, and sorts their events by revision.
type replay struct {
	*Options
	ranges []keyset.Range
	report func(done, total int64)
	// oldest is where the watches begin.
	oldest, head mvcc.Revision
	events       extsort.Sorter
}

// probe logs in, and finds the revision at which the list ends.
func (r *replay) probe(ctx context.Context, conn *grpc.ClientConn) error {
	key, _ := keyset.Bounds(r.ranges[0].Span)
	resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: key, CountOnly: true})
	r.oldest, r.head = 1, mvcc.Revision(resp.GetHeader().GetRevision())
	return err
}

// read starts again after each compaction, so that all ranges have the same revisions.
func (r *replay) read(ctx context.Context, conn *grpc.ClientConn) error {
	for r.oldest <= r.head {
		if err := r.events.Close(); err != nil {
			return err
		}
		compacted, err := r.watch(ctx, conn)
		if err != nil || compacted == 0 {
			return err
		}
		r.head = max(r.head, compacted)
		r.oldest = max(compacted, r.oldest+1) // a restored cluster may lack a part of its oldest revision (W6)
	}
	return r.events.Close()
}

// watch returns once every watch has reached the head, or with the compaction revision that has ended one.
func (r *replay) watch(ctx context.Context, conn *grpc.ClientConn) (compacted mvcc.Revision, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	var sender sync.WaitGroup
	defer func() { cancel(); sender.Wait() }()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return 0, err
	}
	sender.Go(func() { r.send(ctx, stream) })
	finished := map[int64]bool{}
	for len(finished) < len(r.ranges) {
		resp, err := stream.Recv()
		switch {
		case err != nil:
			return 0, err
		case resp.CompactRevision != 0:
			return mvcc.Revision(resp.CompactRevision), nil
		case strings.Contains(resp.CancelReason, rpctypes.ErrPermissionDenied.Error()):
			return 0, rpctypes.ErrGRPCPermissionDenied
		case resp.Canceled:
			return 0, fmt.Errorf("the watch was canceled: %s", resp.CancelReason)
		case resp.Created:
		case len(resp.Events) > 0:
			if err := r.collect(ctx, resp.Events); err != nil {
				return 0, err
			}
			if mvcc.Revision(resp.Events[len(resp.Events)-1].Kv.ModRevision) > r.head {
				finished[resp.WatchId] = true
			}
		case mvcc.Revision(resp.Header.GetRevision()) < r.head:
		case resp.WatchId == clientv3.InvalidWatchID: // the progress of all watches
			return 0, nil
		default:
			finished[resp.WatchId] = true
		}
	}
	return 0, nil
}

// send creates the watches, and then asks for their progress. After a failure, Recv returns the reason.
func (r *replay) send(ctx context.Context, stream pb.Watch_WatchClient) {
	for _, keys := range r.ranges {
		create := &pb.WatchCreateRequest{StartRevision: int64(r.oldest), Fragment: true}
		create.Key, create.RangeEnd = keyset.Bounds(keys.Span)
		if stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) != nil {
			return
		}
	}
	progress := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
	for task.Sleep(ctx, progressInterval) == nil {
		if stream.Send(progress) != nil {
			return
		}
	}
}

func (r *replay) collect(ctx context.Context, events []*mvccpb.Event) error {
	r.report(events[0].Kv.ModRevision-int64(r.oldest), int64(r.head-r.oldest)+1)
	for _, e := range events {
		v := mvcc.Version{Mod: mvcc.Revision(e.Kv.ModRevision), Version: e.Kv.Version, Lease: e.Kv.Lease}
		if v.Mod > r.head || !r.Keys.Contains(e.Kv.Key) {
			continue
		}
		v.Key = append(binary.BigEndian.AppendUint64(nil, uint64(v.Mod)), e.Kv.Key...)
		if r.Values {
			v.Value = e.Kv.Value
		}
		if err := r.events.AddVersion(ctx, &v); err != nil {
			return err
		}
	}
	return nil
}
