package locks

import (
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// watchBytesMax is how much a watch may queue.
	watchBytesMax = 1 << 20
	// eventOverheadBytes estimates the structs of a decoded event and its response.
	eventOverheadBytes = 512
)

var errWatchEnded = status.Error(codes.Unavailable, "braid: the watch of a lock or election ended; repeat the call")

// watch passes the events after a revision to handle, until that is done or fails.
func (s *Service) watch(ctx context.Context, key string, after int64, handle func(*pb.ResponseHeader, *clientv3.Event) (done bool, err error), opts ...clientv3.OpOption) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for resp := range s.cfg.Watcher.Watch(ctx, key, append(opts, clientv3.WithRev(after+1))...) {
		if err := resp.Err(); err != nil {
			return cmp.Or(ctx.Err(), err)
		}
		for _, e := range resp.Events {
			if done, err := handle(resp.Header, e); done || err != nil {
				return err
			}
		}
	}
	return cmp.Or(ctx.Err(), errWatchEnded)
}

// pausingWatcher cancels a watch while its receiver is behind, and then resumes it. clientv3 would queue events without
// limit for an observer of an election that does not read.
type pausingWatcher struct{ clientv3.Watcher }

// Watch implements clientv3.Watcher.
func (w pausingWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	out := make(chan clientv3.WatchResponse)
	go func() {
		defer close(out)
		for next := w.relay(ctx, out, key, opts); next != 0; {
			next = w.relay(ctx, out, key, append(slices.Clip(opts), clientv3.WithRev(next)))
		}
	}()
	return out
}

// relay passes on the responses of one watch. It returns the revision at which to resume, or 0 if the watch has ended.
func (w pausingWatcher) relay(ctx context.Context, out chan<- clientv3.WatchResponse, key string, opts []clientv3.OpOption) (next int64) {
	watchCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var queue []clientv3.WatchResponse
	for in, queued := w.Watcher.Watch(watchCtx, key, opts...), 0; in != nil || len(queue) > 0; {
		var first clientv3.WatchResponse
		var to chan<- clientv3.WatchResponse
		if len(queue) > 0 {
			first, to = queue[0], out
		}
		select {
		case <-ctx.Done():
			return 0
		case to <- first:
			queue, queued = slices.Delete(queue, 0, 1), queued-eventBytes(first.Events)
		case resp, open := <-in:
			if !open {
				in = nil
				continue
			}
			behind := queued > watchBytesMax
			if queue, queued = append(queue, resp), queued+eventBytes(resp.Events); behind && len(resp.Events) > 0 {
				cancel()
				in, next = nil, resp.Events[len(resp.Events)-1].Kv.ModRevision+1
			}
		}
	}
	return next
}

func eventBytes(events []*clientv3.Event) (size int) {
	for _, e := range events {
		size += len(e.Kv.Key) + len(e.Kv.Value) + eventOverheadBytes
	}
	return size
}
