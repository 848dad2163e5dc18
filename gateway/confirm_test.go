package gateway_test

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"braid/gateway"
	"braid/gateway/auth"
	"braid/gateway/auth/authtest"
	"braid/pd/pdpb"
)

// silentGroup is a placement group that confirms nothing. asked gets a value for each read point.
type silentGroup struct {
	*authtest.Node
	asked chan struct{}
}

func (g silentGroup) ReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	g.asked <- struct{}{}
	<-ctx.Done()
	return pdpb.ReadPoint{}, ctx.Err()
}

func startUnconfirmed(t *testing.T, change func(*gateway.Config)) (f *fixture, asked <-chan struct{}) {
	group := silentGroup{&authtest.Node{Group: authtest.NewGroup()}, make(chan struct{}, 16)}
	users, err := auth.New(auth.Config{Settings: group, Logger: zap.NewNop(), Token: "simple"})
	if err != nil {
		t.Fatal(err)
	}
	return start(t, func(c *gateway.Config) { c.Auth = users; change(c) }), group.asked
}

func TestLeaseReadsAreAdmittedBeforeTheyWait(t *testing.T) {
	for name, call := range map[string]func(context.Context, pb.LeaseClient) error{
		"LeaseTimeToLive": func(ctx context.Context, c pb.LeaseClient) error {
			_, err := c.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1})
			return err
		},
		"LeaseLeases": func(ctx context.Context, c pb.LeaseClient) error {
			_, err := c.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			f, asked := startUnconfirmed(t, func(c *gateway.Config) { c.Leases, c.MaxInFlight = noLeases{}, 1 })
			results := make(chan error, 2)
			send := func() { results <- call(t.Context(), pb.NewLeaseClient(f.conn)) }
			go send()
			<-asked
			go send()
			select {
			case <-asked:
				t.Error("a request beyond the limit waits for the placement group")
			case err := <-results:
				if rpctypes.Error(err) != rpctypes.ErrTooManyRequests {
					t.Errorf("got %v, want too many requests", err)
				}
			}
		})
	}
}

func TestUnconfirmedWatchEndsWithoutLeader(t *testing.T) {
	f, _ := startUnconfirmed(t, func(c *gateway.Config) { c.Watches, c.ElectionTimeout = bulkHub(t), 100*time.Millisecond })
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	stream, err := pb.NewWatchClient(f.conn).Watch(metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
	if err != nil {
		t.Fatal(err)
	}
	// The key has an event that is newer than the node's revision, so the stream holds it back.
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 2}}}); err != nil {
		t.Fatal(err)
	}
	if resp, err := stream.Recv(); !resp.GetCreated() {
		t.Fatalf("creation: %v, %v", resp, err)
	}
	f.cluster.leader.Store(0)
	if resp, err := stream.Recv(); rpctypes.Error(err) != rpctypes.ErrNoLeader {
		t.Errorf("got %v, %v; want no leader", resp, err)
	}
}
