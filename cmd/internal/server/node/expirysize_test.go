package node

import (
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"braid/cmd/internal/base/config"
)

// expireTogether lets leases expire after a restart, which gives them one deadline. It returns how many of their
// deletions a watcher with prev_kv and gRPC's default limit gets at each revision.
func expireTogether(t *testing.T, shape func(*config.Config), leases, keysEach, valueBytes int) map[int64]int {
	c := newCluster(t, 1, shape)
	c.start(c.nodes...)
	n, value := c.nodes[0], strings.Repeat("v", valueBytes)
	n.n.serving.Store(false) // no lease expires meanwhile
	const keyless = 2500     // leases share revisions only in a mass expiry
	var grants errgroup.Group
	grants.SetLimit(100)
	for id := int64(1); id <= keyless; id++ {
		grants.Go(func() error {
			return second(pb.NewLeaseClient(n.conn).LeaseGrant(within(t), &pb.LeaseGrantRequest{ID: id, TTL: 2}))
		})
	}
	c.noError(grants.Wait())
	for id := int64(keyless + 1); id <= int64(keyless+leases); id++ {
		c.noError(second(pb.NewLeaseClient(n.conn).LeaseGrant(within(t), &pb.LeaseGrantRequest{ID: id, TTL: 2})))
		txn := &pb.TxnRequest{}
		for i := range keysEach {
			put := opPut(fmt.Sprintf("%c/%d/%d", "az"[i%2], id, i), value)
			put.GetRequestPut().Lease = id
			txn.Success = append(txn.Success, put)
		}
		c.noError(second(n.kv.Txn(within(t), txn)))
	}
	from := n.put("last", "") + 1
	c.restart(n)

	stream, err := pb.NewWatchClient(n.conn).Watch(within(t), grpc.MaxCallRecvMsgSize(4<<20))
	c.noError(err)
	c.noError(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
		Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: from, PrevKv: true,
	}}}))
	perRevision := map[int64]int{}
	for left := leases * keysEach; left > 0; {
		resp, err := stream.Recv()
		c.noError(err)
		left -= len(resp.Events)
		for _, e := range resp.Events {
			perRevision[e.Kv.ModRevision]++
		}
	}
	return perRevision
}

func TestWatcherReceivesMassExpiry(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for name, shape := range map[string]func(*config.Config){"one region": splitAt(), "two regions": splitAt("m")} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const keysEach = 40
			for rev, events := range expireTogether(t, shape, 300, keysEach, 1000) {
				if events%keysEach != 0 || events*1000 >= 1<<20 {
					t.Errorf("revision %d has %d events", rev, events)
				}
			}
		})
	}
}

func TestSmallLeasesStillShareARevision(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	if got := expireTogether(t, splitAt(), 100, 2, 1000); len(got) > 10 {
		t.Errorf("100 leases took %d revisions", len(got))
	}
}

func TestLargeLeaseIsNotDivided(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	if got := expireTogether(t, splitAt("m"), 4, 60, 20_000); len(got) != 4 {
		t.Errorf("four leases of 1.2 MB ended as %v", got)
	}
}
