//go:build linux

package failover

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// A member without a replica reaches the region, but its polls for events take longer than their timeout.
func TestSlowWatchSourceIsNoLossOfLeader(t *testing.T) {
	t.Run("the host's congestion control", func(t *testing.T) { watchOverNarrowLinks(t, newMesh(t, watchMembers)) })
	t.Run("Reno", func(t *testing.T) {
		mesh := newMesh(t, watchMembers)
		tc.Must(t, mesh.UseReno())
		watchOverNarrowLinks(t, mesh)
	})
}

const watchMembers = 4

func watchOverNarrowLinks(t *testing.T, mesh *netns.Mesh) {
	// The events need half a minute on one link. A watch ends after three seconds without a leader.
	const members, events, bytesPerSecond = watchMembers, 8, 64 << 10
	c := newCluster(t, 1, "--region-replicas=3")
	c.AddFounders(members - len(c.Nodes))
	c.place(mesh)
	c.StartAll()
	c.awaitReady(c.Nodes...)
	region := c.Regions()[0]
	remote := slices.IndexFunc(c.Nodes, func(n *proc.Node) bool { return !region.Has(n.Name) })
	writer := c.Nodes[(remote+1)%members]

	ctx := clientv3.WithRequireLeader(bounds.Context(t))
	stream := tc.Value(pb.NewWatchClient(tc.Conn(t, c.Nodes[remote].Endpoint())).Watch(ctx))(t)
	create := &pb.WatchCreateRequest{Key: []byte(key(0, "")), RangeEnd: []byte(key(1, ""))}
	tc.Must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	tc.Must(t, tc.ErrOf(stream.Recv()))

	before := c.terms()
	for from := range members {
		mesh.Set(from, remote, netns.Link{BytesPerSecond: bytesPerSecond})
	}
	began := time.Now()
	c.fill(writer, 0, events*valueBytes)
	for received := 0; received < events; {
		resp, err := stream.Recv()
		if err != nil {
			elected, _ := c.terms().Since(before)
			t.Fatalf("the watch ended after %.1f s, %d events and %d elections: %v", time.Since(began).Seconds(), received, elected, err)
		}
		received += len(resp.Events)
	}
	t.Logf("the events took %.1f s", time.Since(began).Seconds())
}
