package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/gateway"
	"braid/internal/raftid"
	"braid/leasesvc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/regionclient"
)

// readWork is what a router has read.
type readWork struct{ points, reads, items int64 }

// workMeter counts a router's read points, its reads of regions, and the keys and records that those return.
type workMeter struct {
	router.Oracle
	*regionclient.Client
	points, reads, items atomic.Int64
	// Reads wait while awaited is positive. Each request that chooses its point lowers it.
	awaited atomic.Int64
}

func (m *workMeter) ReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	m.points.Add(1)
	m.awaited.Add(-1)
	return m.Oracle.ReadPoint(ctx)
}

// RegionsVersion is asked once by each search that needs no read point.
func (m *workMeter) RegionsVersion() uint64 {
	m.awaited.Add(-1)
	return m.Oracle.RegionsVersion()
}

func (m *workMeter) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	for first := true; first || m.awaited.Load() > 0 && ctx.Err() == nil; first = false {
		time.Sleep(time.Millisecond) // at least a network's round trip
	}
	resp, err := m.Client.Read(ctx, d, req)
	if err == nil {
		m.reads.Add(1)
		m.items.Add(int64(len(resp.KVs)))
	}
	return resp, err
}

// least returns the work of the cheapest of a few calls. Elections and changes of the directory only add to a call.
func (m *workMeter) least(t *testing.T, call func() error) (least readWork) {
	for i := range 3 {
		if err := call(); err != nil {
			t.Fatal(err)
		}
		w := readWork{m.points.Swap(0), m.reads.Swap(0), m.items.Swap(0)}
		if i == 0 || w.points+w.reads < least.points+least.reads {
			least = w
		}
	}
	return least
}

// forwardingCluster sends all requests to the nodes' own lease services, which have the timers.
type forwardingCluster struct{ leaseCluster }

func (c forwardingCluster) Leader(d *pdpb.Descriptor) (raftid.StoreID, bool) {
	leader, _ := c.leaseCluster.Leader(d)
	return leader, false
}

// meteredGateway serves a second gateway on a node, so that the node's background work is not counted. A renewal
// waits for a quarter of election for its reads.
func meteredGateway(t *testing.T, n *Node, election time.Duration) (m *workMeter, addr string) {
	m = &workMeter{Oracle: n.oracle, Client: n.store.Client}
	r := router.New(m, m, router.Options{RequestTimeout: patience})
	leases := leasesvc.NewService(leasesvc.Config{Store: r, Cluster: forwardingCluster{leaseCluster{n.store, n.host, n.net, n.oracle}}})
	t.Cleanup(leases.Close)
	view := &clusterView{n.store.Disk, n}
	services := gateway.Services{
		KV: r, Leases: leases, Watches: n.watches, Auth: n.users, Cluster: view, Membership: n.membership,
		Disk: n.store.Disk, Health: view, Guard: n.standby, Limiter: n.limits,
		AwaitCollected: n.store.GC.AwaitCurrent, ExportLocal: n.exportLocal, DiskHealth: n.disk.Err,
	}
	server := mustDo[*gateway.Server](t)(gateway.New(gateway.Config{Services: services, RequestTimeout: patience, ElectionTimeout: election}))
	listener := mustDo[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener, gateway.Port{}) }()
	t.Cleanup(func() {
		server.Stop(context.Background())
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return m, listener.Addr().String()
}

// renewTogether renews the leases from 1 to count on one stream.
func renewTogether(ctx context.Context, c *clientv3.Client, count int64) error {
	stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	for id := range count {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id + 1}); err != nil {
			return err
		}
	}
	for range count {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		if resp.TTL == 0 {
			return fmt.Errorf("lease %d has expired", resp.ID)
		}
	}
	return stream.CloseSend()
}

// TestWorkOfNonRootCalls bounds what each call reads for a user beyond what it reads for root. No bound grows with the
// number of a lease's keys, and none but that of the items with the number of leases.
func TestWorkOfNonRootCalls(t *testing.T) {
	t.Parallel()
	const leases, large, largeKeys, perTxn = 400, clientv3.LeaseID(1000), 2000, 100
	c := newCluster(t, 4, threeReplicas, splitAt("t"))
	c.tune.requestTimeout = patience
	c.start(c.nodes...)
	ctx, setup := within(t), c.nodes[0].clientOf("")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	grant := func(id clientv3.LeaseID) error {
		return second(pb.NewLeaseClient(setup.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: 290}))
	}
	var puts []clientv3.Op
	// The gateway refuses writes that queue for seconds, whatever their timeout. Its window always has room for 16.
	attached, inFlight := make(chan error, leases), make(chan struct{}, 16)
	for id := range clientv3.LeaseID(leases) {
		put := clientv3.OpPut(fmt.Sprint("u/", id), "", clientv3.WithLease(id+1))
		puts = append(puts, put)
		inFlight <- struct{}{}
		go func() {
			attached <- errors.Join(grant(id+1), second(setup.Do(ctx, put)))
			<-inFlight
		}()
	}
	for range leases {
		must(<-attached)
	}
	must(grant(large))
	largePuts := make([]clientv3.Op, perTxn)
	for batch := range largeKeys / perTxn {
		for i := range largePuts {
			largePuts[i] = clientv3.OpPut(fmt.Sprint("u/large/", batch, "/", i), "", clientv3.WithLease(large))
		}
		must(second(setup.Txn(ctx).Then(largePuts...).Commit()))
	}
	c.enableAuth(ctx)
	setup = c.nodes[0].clientOf("root")
	must(second(setup.RoleAdd(ctx, "u")))
	must(second(setup.RoleGrantPermission(ctx, "u", "u/", "u0", clientv3.PermissionType(clientv3.PermReadWrite))))
	must(second(setup.UserGrantRole(ctx, "u", "u")))

	putAndRevoke := func(oneRegion bool) func(*clientv3.Client) error {
		id := large + 1
		for c.nodes[0].regionOf("u/").Span.Contains(regionpb.LeasePlace(int64(id))) != oneRegion {
			id++
		}
		return func(c *clientv3.Client) error {
			return errors.Join(grant(id), second(c.Put(ctx, "u/new", "", clientv3.WithLease(id))), second(c.Revoke(ctx, id)))
		}
	}
	var meter *workMeter
	// A lease costs a read of its record, and one of keys in each of the two regions. A large one costs two more, on
	// either side of the user's prefix, and each read of its keys returns a page of about 25.
	calls := []struct {
		name  string
		extra readWork
		call  func(*clientv3.Client) error
	}{
		{"get", readWork{}, func(c *clientv3.Client) error { return second(c.Get(ctx, "u/0")) }},
		{"put", readWork{}, func(c *clientv3.Client) error { return second(c.Put(ctx, "u/plain", "")) }},
		{"delete", readWork{}, func(c *clientv3.Client) error { return second(c.Delete(ctx, "u/plain", clientv3.WithPrefix())) }},
		{"watch", readWork{}, func(c *clientv3.Client) error {
			created := <-c.Watch(ctx, "u/watched", clientv3.WithCreatedNotify())
			return created.Err()
		}},
		{"time to live", readWork{}, func(c *clientv3.Client) error { return second(c.TimeToLive(ctx, large, clientv3.WithAttachedKeys())) }},
		{"renewal", readWork{0, 3, 2}, func(c *clientv3.Client) error { return second(c.KeepAliveOnce(ctx, 1)) }},
		{"renewal of a large lease", readWork{0, 5, 60}, func(c *clientv3.Client) error { return second(c.KeepAliveOnce(ctx, large)) }},
		{"many renewals", readWork{0, leases / 4, 2 * leases}, func(c *clientv3.Client) error {
			meter.awaited.Store(leases)
			defer meter.awaited.Store(0)
			return renewTogether(ctx, c, leases)
		}},
		{"put with a large lease", readWork{1, 5, 60}, func(c *clientv3.Client) error { return second(c.Do(ctx, largePuts[0])) }},
		{"txn with a large lease", readWork{1, 5, 60}, func(c *clientv3.Client) error { return second(c.Txn(ctx).Then(largePuts...).Commit()) }},
		{"txn with many leases", readWork{1, 4, 2 * perTxn}, func(c *clientv3.Client) error { return second(c.Txn(ctx).Then(puts[:perTxn]...).Commit()) }},
		{"list", readWork{0, 6, 2*leases + 60}, func(c *clientv3.Client) error { return second(c.Leases(ctx)) }},
		{"first put and revocation in one region", readWork{2, 4, 3}, putAndRevoke(true)},
		{"first put and revocation across regions", readWork{1, 2, 1}, putAndRevoke(false)},
	}
	for _, hasReplica := range []bool{true, false} {
		at := slices.IndexFunc(c.nodes, func(n *testNode) bool { return (replicaOf(n.n.host, "u/") != nil) == hasReplica })
		var addr string
		meter, addr = meteredGateway(t, c.nodes[at].n, patience)
		clients := map[string]*clientv3.Client{}
		for _, user := range []string{"root", "u"} {
			clients[user] = mustDo[*clientv3.Client](t)(clientv3.New(clientv3.Config{Endpoints: []string{addr}, Username: user, Password: "pw"}))
			defer clients[user].Close()
		}
		for _, call := range calls {
			t.Run(fmt.Sprintf("replica=%v/%s", hasReplica, call.name), func(t *testing.T) {
				root := meter.least(t, func() error { return call.call(clients["root"]) })
				user := meter.least(t, func() error { return call.call(clients["u"]) })
				extra := readWork{user.points - root.points, user.reads - root.reads, user.items - root.items}
				t.Logf("%+v more than root", extra)
				if extra.points > call.extra.points || extra.reads > call.extra.reads || extra.items > call.extra.items {
					t.Errorf("the limit is %+v", call.extra)
				}
			})
		}
	}
}

// TestRenewalsPassSlowReads blocks the reads of a lease's keys, as replicas do that lag by seconds.
func TestRenewalsPassSlowReads(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("t"))
	c.start(c.nodes...)
	ctx := within(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c.enableAuth(ctx)
	meter, addr := meteredGateway(t, c.nodes[0].n, 4*time.Millisecond)
	connect := func(user string) *clientv3.Client {
		client := mustDo[*clientv3.Client](t)(clientv3.New(clientv3.Config{Endpoints: []string{addr}, Username: user, Password: "pw"}))
		t.Cleanup(func() { client.Close() })
		return client
	}
	root := connect("root")
	must(second(root.RoleAdd(ctx, "u")))
	must(second(root.RoleGrantPermission(ctx, "u", "u/", "u0", clientv3.PermissionType(clientv3.PermReadWrite))))
	must(second(root.UserGrantRole(ctx, "u", "u")))
	lease := mustDo[*clientv3.LeaseGrantResponse](t)(c.nodes[0].clientOf("root").Grant(ctx, 290)).ID
	must(second(root.Put(ctx, "u/key", "", clientv3.WithLease(lease))))
	stream := mustDo[pb.Lease_LeaseKeepAliveClient](t)(pb.NewLeaseClient(connect("u").ActiveConnection()).LeaseKeepAlive(ctx))
	renew := func() error {
		must(stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)}))
		resp, err := stream.Recv()
		if err == nil && resp.TTL == 0 {
			t.Fatal("the lease has expired")
		}
		return err
	}

	must(renew())
	meter.awaited.Store(math.MaxInt32)
	must(renew())
	must(renew())

	meter.awaited.Store(0)
	must(second(root.Put(ctx, "secret", "", clientv3.WithLease(lease))))
	if err := renew(); !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		t.Errorf("after a forbidden key was attached through the same gateway, a renewal returned %v", err)
	}
}
