package router_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// measuringStore counts the keys that it returns.
type measuringStore struct {
	frozenStore
	old  bool // it ignores WantKeyBytes
	read atomic.Int64
}

func (s *measuringStore) Regions() []pdpb.Descriptor {
	regions := append([]pdpb.Descriptor{}, s.Store.Regions()...)
	for i := range regions {
		regions[i].Peers = []pdpb.Peer{{Store: 1, Replica: 1}}
	}
	return regions
}

func (s *measuringStore) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	resp, err := s.frozenStore.Read(ctx, d, req)
	s.read.Add(int64(len(resp.KVs)))
	if req.WantKeyBytes && !s.old {
		resp.Measured = true
		for _, kv := range s.in(req.Span) {
			resp.KeyBytes += int64(len(kv.Key))
		}
	}
	return resp, err
}

// disk is the space of store 1.
type disk struct{ room, granted int64 }

func (d *disk) Short() bool                                                  { return true }
func (d *disk) Settle(pdpb.AttemptID, router.SpaceNeeds, mvcc.Revision)      {}
func (d *disk) ExpiryPostponed(context.Context, int64, *router.NoSpaceError) {}

func (d *disk) Claim(_ context.Context, _ pdpb.AttemptID, needs router.SpaceNeeds) error {
	if needs[1].Bytes > d.room {
		return &router.NoSpaceError{Store: 1, Need: needs[1], Room: d.room}
	}
	d.granted = needs[1].Bytes
	return nil
}

func TestPrefixDeleteClaimsABoundWithoutReadingItsKeys(t *testing.T) {
	const keys = 20000
	for _, c := range []struct {
		name             string
		keyBytes         int // of all but the first keys, which are short
		roomPercent      int64
		old              bool
		refused, readAll bool
	}{
		{name: "fits", keyBytes: 30, roomPercent: 150},
		{name: "long keys", keyBytes: 4000, roomPercent: 150},
		{name: "cannot fit", keyBytes: 30, roomPercent: 90, refused: true},
		{name: "fits only without leases", keyBytes: 30, roomPercent: 100, readAll: true},
		{name: "older replicas", keyBytes: 30, roomPercent: 150, old: true, readAll: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := &measuringStore{frozenStore: frozenStore{Store: routertest.New("k10000")}, old: c.old}
			var exact int64
			for i := range keys {
				key := fmt.Appendf(nil, "k%05d", i)
				if i%10000 > 100 {
					key = append(key, strings.Repeat("x", c.keyBytes-len(key))...)
				}
				s.kvs = append(s.kvs, &mvccpb.KeyValue{Key: key, CreateRevision: 1, ModRevision: 1, Version: 1})
				exact += 2 * int64(len(key)+26)
			}
			space := &disk{room: exact * c.roomPercent / 100}
			r := router.New(s, s, router.Options{Space: space, BulkKeys: 10})
			_, err := r.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
			if refused := errors.As(err, new(*router.NoSpaceError)); refused != c.refused || !refused && (err != nil || space.granted < exact) {
				t.Errorf("got %v with a claim of %d bytes for %d", err, space.granted, exact)
			}
			// The store returns whole regions, so the listing of the first keys reads one.
			if read := s.read.Load(); (read > keys) != c.readAll {
				t.Errorf("%d of %d keys were read", read, keys)
			}
		})
	}
}
