package regionclient

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// threeSets is a cluster of nine stores, in which each region lies on one of three sets of three.
type threeSets struct {
	*routertest.Store
	reads, batches atomic.Int64
}

func (c *threeSets) Regions() []pdpb.Descriptor {
	regions := slices.Clone(c.Store.Regions())
	for i := range regions {
		first := raftid.StoreID(regions[i].ID%3*3 + 1)
		regions[i].Peers = []pdpb.Peer{{Store: first}, {Store: first + 1}, {Store: first + 2}}
	}
	return regions
}

// setMember is the replicas and the network of one store.
type setMember struct {
	Local
	id      raftid.StoreID
	cluster *threeSets
}

func (m setMember) Alive(raftid.StoreID) bool { return true }

func (m setMember) Epoch(id pdpb.RegionID) uint64 {
	for _, d := range m.cluster.Regions() {
		if d.ID == id && votes(&d, m.id) {
			return d.Epoch
		}
	}
	return 0
}

func (m setMember) TryRead(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if m.Epoch(req.Region) == 0 {
		return nil, notFound
	}
	return m.cluster.Read(context.Background(), pdpb.Descriptor{}, req)
}

func (m setMember) serve(payload []byte) []byte {
	req, err := regionpb.DecodeReadRequest(payload)
	if err != nil {
		return regionpb.AppendReadResponse(nil, nil, err)
	}
	resp, err := m.TryRead(req)
	return regionpb.AppendReadResponse(nil, resp, err)
}

func (m setMember) Call(_ context.Context, _ <-chan struct{}, to raftid.StoreID, method uint8, payload []byte) ([]byte, error) {
	peer := setMember{id: to, cluster: m.cluster}
	if method == rpcid.Read {
		m.cluster.reads.Add(1)
		return peer.serve(payload), nil
	}
	m.cluster.batches.Add(1)
	items, err := regionpb.DecodeBatch(payload)
	if err != nil {
		return nil, err
	}
	for i := range items {
		items[i] = peer.serve(items[i])
	}
	return regionpb.EncodeBatch(items)
}

// A client takes each page from another node, while keys are created and regions split.
func TestCallsOfPagedLists(t *testing.T) {
	const stores, regions, keys, limit = 9, 18, 360, 4
	key := func(i int) string { return fmt.Sprintf("k%03d", i) }
	c := &threeSets{Store: routertest.New()}
	writer := router.New(c.Store, c.Store, router.Options{})
	put := func(key string) int64 {
		resp, err := writer.Put(t.Context(), &pb.PutRequest{Key: []byte(key)})
		if err != nil {
			t.Fatal(err)
		}
		return resp.Header.Revision
	}
	for i := range keys {
		put(key(i))
		if i > 0 && i%(keys/regions) == 0 {
			c.Split(key(i))
		}
	}
	var nodes []*router.Router
	for id := range raftid.StoreID(stores) {
		m := setMember{id: id + 1, cluster: c}
		nodes = append(nodes, router.New(c, New(Config{Self: m.id, Local: m, Network: m, Regions: c.Regions, Logger: zap.NewNop()}), router.Options{}))
	}
	list := func(end string, left int64, between func(page int)) (pages int64) {
		start, rev := []byte("k"), put("a")
		for ; left > 0; pages++ {
			resp, err := nodes[pages%stores].Range(t.Context(), &pb.RangeRequest{Key: start, RangeEnd: []byte(end), Limit: limit, Revision: rev})
			if err != nil || resp.Count != left {
				t.Fatalf("the page from %q counts %d keys, want %d: %v", start, resp.GetCount(), left, err)
			}
			start = append(slices.Clone(resp.Kvs[len(resp.Kvs)-1].Key), 0)
			left -= int64(len(resp.Kvs))
			between(int(pages))
		}
		return pages
	}
	pages := list("l", keys, func(int) {})
	t.Logf("%d pages: %d reads and %d batches", pages, c.reads.Load(), c.batches.Load())
	// Two thirds of the regions are remote, and a page reads two of them at a boundary.
	if got, want := c.reads.Load(), (pages+2*regions)*2/3; got > want {
		t.Errorf("%d reads for %d pages, want at most %d", got, pages, want)
	}
	if got, want := c.batches.Load(), int64(2*stores); got > want {
		t.Errorf("%d calls to count, want at most %d: one from each node to each other set", got, want)
	}
	list(key(350), 350, func(page int) { c.Split(key(min(page*limit+30, keys)) + fmt.Sprint("/", page)) })
	list("\x00", keys, func(page int) { put(key(keys-page) + "/new") })
	list("\x00", keys+pages, func(int) {})
}
