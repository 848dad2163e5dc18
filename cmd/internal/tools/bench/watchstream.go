package bench

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/internal/backoff"
)

// resumePause precedes the reopening of a watch stream that became unavailable.
const resumePause = 100 * time.Millisecond

// rangeWatch is one watch of a Workload.
type rangeWatch struct {
	from, to string
	filters  []pb.WatchCreateRequest_FilterType
	receive  func(*pb.WatchResponse) // called with events, by the goroutine of the stream
	next     int64                   // the revision at which it resumes
}

// watchRanges deals the watches out to the connections, and returns when all have been created. Plain streams cost the
// load generator less than clientv3's watchers.
func (r *run) watchRanges(ctx context.Context, watches []*rangeWatch, v *verdict) error {
	setup, cancel := context.WithTimeout(ctx, r.opts.Timeout)
	defer cancel()
	head, err := r.conns[0].Get(setup, watches[0].from)
	if err != nil {
		return fmt.Errorf("failed to read the revision: %w", err)
	}
	streams := make([]watchStream, min(len(r.conns), len(watches)))
	for i, w := range watches {
		w.next = head.Header.Revision + 1
		s := &streams[i%len(streams)]
		s.watches = append(s.watches, w)
	}
	created := make(chan error, len(watches)+len(streams))
	for i := range streams {
		s := &streams[i]
		s.conn, s.created = r.conns[i], created
		r.background.Go(func() {
			err := s.receive(ctx)
			for transient(err) && backoff.Sleep(ctx, resumePause) == nil {
				r.rec.add(i, outcome{ended: true, err: "watch: " + errorText(err)})
				err = s.receive(ctx)
			}
			if ctx.Err() == nil {
				v.violate("a watch stream ended: %s", errorText(err))
				created <- err
			}
		})
	}
	for n := range watches {
		select {
		case err = <-created:
		case <-setup.Done():
			err = setup.Err()
		}
		if err != nil {
			return fmt.Errorf("only %d of %d watches were created: %w", n, len(watches), err)
		}
	}
	return nil
}

// watchStream holds the watches of one connection.
type watchStream struct {
	conn      *clientv3.Client
	watches   []*rangeWatch // the watch ID is the index plus one
	created   chan<- error  // gets nil once for each watch
	confirmed int
}

// receive opens the stream, and serves it until it fails.
func (s *watchStream) receive(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(s.conn.ActiveConnection()).Watch(ctx, anySize)
	if err != nil {
		return err
	}
	for i, w := range s.watches {
		create := &pb.WatchCreateRequest{WatchId: int64(i + 1), Key: []byte(w.from), RangeEnd: []byte(w.to), StartRevision: w.next, Filters: w.filters}
		if stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) != nil {
			break // Recv returns the reason
		}
	}
	for {
		resp, err := nextEvents(stream)
		if err != nil {
			return err
		}
		if resp.Created && s.confirmed < len(s.watches) {
			s.confirmed++
			s.created <- nil
		}
		if len(resp.Events) == 0 {
			continue
		}
		if resp.WatchId < 1 || resp.WatchId > int64(len(s.watches)) {
			return fmt.Errorf("events for the unknown watch %d", resp.WatchId)
		}
		w := s.watches[resp.WatchId-1]
		w.next = resp.Events[len(resp.Events)-1].Kv.GetModRevision() + 1
		w.receive(resp)
	}
}
