package node

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// watchAs opens a watch of the key that the fixture writes, with a user's certificate or without any.
func (f *accessFixture) watchAs(user string) pb.Watch_WatchClient {
	f.t.Helper()
	w := mustDo[pb.Watch_WatchClient](f.t)(pb.NewWatchClient(f.clients[user].grpc).Watch(within(f.t)))
	f.n.noError(w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}))
	if resp, err := w.Recv(); err != nil || resp.Canceled {
		f.t.Fatal(resp, err)
	}
	f.write()
	if resp, err := w.Recv(); len(resp.GetEvents()) == 0 {
		f.t.Fatal(resp, err)
	}
	return w
}

// A node applies a write before it learns of the earlier change that forbids reading it.
func TestWatchWaitsForTheSettingsOfItsEvent(t *testing.T) {
	t.Parallel()
	f := newAccessFixture(t, "simple")
	anonymous, certified := f.watchAs(""), f.watchAs("keys")
	mustDo[*pb.WatchResponse](t)(anonymous.Recv()) // the second watch's write
	f.lagBehind(func() error { return second(f.auth.AuthEnable(within(t), &pb.AuthEnableRequest{})) })
	f.lag.setOnWait(func(context.Context) error {
		f.lag.catchUp()
		return nil
	})
	f.write()
	if resp, err := anonymous.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("the anonymous watch got %v, %v", resp, err)
	}
	if resp, err := certified.Recv(); len(resp.GetEvents()) == 0 {
		t.Errorf("the watch with a certificate got %v, %v", resp, err)
	}
}
