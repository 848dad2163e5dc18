package gateway_test

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"braid/gateway"
	"braid/mvcc"
)

// openWatch opens a stream and requests watches on it.
func openWatch(t *testing.T, conn *grpc.ClientConn, creates ...*pb.WatchCreateRequest) pb.Watch_WatchClient {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	stream, err := pb.NewWatchClient(conn).Watch(ctx, grpc.MaxCallRecvMsgSize(16<<20))
	if err != nil {
		t.Fatal(err)
	}
	for _, create := range creates {
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
			t.Fatal(err)
		}
	}
	return stream
}

// Previous values that exceed the memory budget divide a response. Each part's header covers only what was sent (W7).
func TestHeadersOfAResponseDividedForMemory(t *testing.T) {
	f := startTight(t, func(c *gateway.Config) { c.Watches = bulkHub(t) })
	for name, create := range map[string]*pb.WatchCreateRequest{
		"whole revisions": {Key: []byte("d"), RangeEnd: []byte("e"), StartRevision: 2, PrevKv: true},
		"fragments":       {Key: []byte("c"), RangeEnd: []byte("e"), StartRevision: 2, PrevKv: true, Fragment: true},
	} {
		t.Run(name, func(t *testing.T) {
			eventsThrough := func(rev int64) (n int) {
				span := mvcc.Span{Start: create.Key, End: create.RangeEnd}
				if err := (bulkHistory{}).Events(t.Context(), 2, mvcc.Revision(rev), span, func(*mvcc.Version) error { n++; return nil }); err != nil {
					t.Fatal(err)
				}
				return n
			}
			stream := openWatch(t, f.conn, create)
			if resp, err := stream.Recv(); !resp.GetCreated() {
				t.Fatalf("got %v, %v; want a created watcher", resp, err)
			}
			events, responses := 0, 0
			var previous *pb.WatchResponse
			for events < eventsThrough(133) {
				resp, err := stream.Recv()
				if err != nil || resp.Canceled {
					t.Fatalf("got %v, %v", resp, err)
				}
				// clientv3 keeps the header of the first fragment.
				if previous.GetFragment() && previous.Header.Revision != resp.Header.Revision {
					t.Fatalf("fragments of one response are at revisions %d and %d", previous.Header.Revision, resp.Header.Revision)
				}
				previous = resp
				events += len(resp.Events)
				if resp.Fragment {
					continue
				}
				responses++
				if want := eventsThrough(resp.Header.Revision); events != want {
					t.Fatalf("%d events were sent through revision %d, want %d", events, resp.Header.Revision, want)
				}
			}
			if responses < 2 {
				t.Error("the response was not divided")
			}
		})
	}
}
