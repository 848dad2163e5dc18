package node

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// One node takes all writes, and another only serves a watch of them.
func TestStoresReportTheirOwnClients(t *testing.T) {
	c := newCluster(t, 3)
	c.hastenScheduler()
	c.start(c.nodes...)
	writer, watcher, idle := c.nodes[0], c.nodes[1], c.nodes[2]
	stream, err := pb.NewWatchClient(watcher.conn).Watch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
		t.Fatal(err)
	}
	defer repeat(t, func(ctx context.Context, _ int) error {
		if _, err := writer.kv.Put(ctx, &pb.PutRequest{Key: []byte("k")}); err != nil {
			return err
		}
		_, err := stream.Recv()
		return err
	})()
	c.eventually("the client loads follow the requests and the events", func() bool {
		status, err := idle.n.membership.SchedulerStatus(within(t))
		if err != nil {
			return false
		}
		loads := map[uint64]float64{}
		for _, st := range status.Stores {
			if st.ClientLoad != nil {
				loads[st.Id] = *st.ClientLoad
			}
		}
		requests, events := loads[uint64(writer.n.self)], loads[uint64(watcher.n.self)]
		return len(loads) == 3 && events > requests/5 && events < requests/3 && loads[uint64(idle.n.self)] < events/4
	})
}
