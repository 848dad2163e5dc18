package gateway_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/gateway"
	"braid/mvcc"
	"braid/watchsvc"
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
				spans := []mvcc.Span{{Start: create.Key, End: create.RangeEnd}}
				if err := (bulkHistory{}).Events(t.Context(), 2, mvcc.Revision(rev), spans, func(*mvcc.Version) error { n++; return nil }); err != nil {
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

// A refusal would end the watch for good, and etcd's gRPC proxy would not even tell its clients.
func TestWatchBeyondTheLimitIsRetried(t *testing.T) {
	hub := watchsvc.NewHub(watchsvc.Options{History: bulkHistory{}, Current: bulkHistory{}.CompleteThrough, WatchersMax: 1})
	t.Cleanup(hub.Close)
	hub.Attach(mvcc.Span{}, 133, bulkHistory{})
	f := start(t, func(c *gateway.Config) { c.Watches = hub })
	create := &pb.WatchCreateRequest{Key: []byte("z")}
	first := openWatch(t, f.conn, create)
	if resp, err := first.Recv(); !resp.GetCreated() {
		t.Fatalf("got %v, %v; want a created watcher", resp, err)
	}
	if resp, err := openWatch(t, f.conn, create).Recv(); status.Code(err) != codes.Unavailable {
		t.Fatalf("got %v, %v; want Unavailable", resp, err)
	}

	// The first watcher makes room only when clientv3 opens its second stream.
	streams := 0
	makeRoom := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		streams++
		if streams == 2 {
			if err := first.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{}}}); err != nil {
				t.Error(err)
			}
		}
		return open(ctx, desc, conn, method, opts...)
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{f.addr}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithChainStreamInterceptor(makeRoom)},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if resp := <-client.Watch(first.Context(), "a", clientv3.WithRev(2)); len(resp.Events) != 1 {
		t.Errorf("got %+v, %v; want one event", resp, resp.Err())
	}
}

// Patroni before 4.1 ignores a cancellation, and lists again only when the response ends.
func TestJSONWatchEndsWithItsDroppedWatcher(t *testing.T) {
	f := startTight(t, func(c *gateway.Config) { c.Watches = bulkHub(t) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	const watchOfB = `{"create_request": {"key": "Yg==", "range_end": "Yw==", "start_revision": 2}}`
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+f.addr+"/v3/watch", strings.NewReader(watchOfB))
	if err != nil {
		t.Fatal(err)
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(body), "compact_revision") {
		t.Errorf("got %s, %v; want a cancellation and the end", body, err)
	}
}
