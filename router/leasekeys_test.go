package router_test

import (
	"context"
	"encoding/binary"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
)

// splitLease is a cluster in which lease 1 has the keys "a" and "z", and whose one region splits between them in cut 2.
// The node's watermark stays at cut 1, and replicas apply no more than a read demands.
type splitLease struct {
	router.Oracle
	router.Stores
	known, splitsOnRead bool // the directory has the split; it gets it during the next read
}

var splitHalves = []mvcc.Span{{End: []byte("m")}, {Start: []byte("m")}}

func (s *splitLease) Regions() []pdpb.Descriptor {
	if !s.known {
		return []pdpb.Descriptor{{ID: 1}}
	}
	return []pdpb.Descriptor{{ID: 1, Epoch: 1, Span: splitHalves[0]}, {ID: 2, Epoch: 1, Span: splitHalves[1]}}
}

func (s *splitLease) RegionsVersion() uint64 { return uint64(len(s.Regions())) }
func (s *splitLease) Mark() pdpb.Mark        { return pdpb.Mark{Cut: 1, Rev: 3} }

func (s *splitLease) ReadPoint(context.Context) (pdpb.ReadPoint, error) {
	return pdpb.ReadPoint{Cut: pdpb.Cut(s.RegionsVersion()), Rev: 3}, nil
}

func (s *splitLease) Read(_ context.Context, _ pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if s.splitsOnRead && !s.known {
		s.known = true
		return nil, regionpb.ErrorOf(regionpb.EpochMismatch)
	}
	resp := &regionpb.ReadResponse{Count: int64(len(req.Of))}
	if req.Leases {
		var rec regionpb.LeaseRecord
		if req.Cut >= 2 {
			rec.Spans = splitHalves
		}
		resp.KVs = []*mvccpb.KeyValue{{Key: binary.BigEndian.AppendUint64(nil, 1), Value: rec.Append(nil)}}
		return resp, nil
	}
	for _, key := range []string{"a", "z"} {
		if req.Span.Contains([]byte(key)) {
			resp.KVs = append(resp.KVs, &mvccpb.KeyValue{Key: []byte(key), Lease: 1})
		}
	}
	return resp, nil
}

type everyKey struct{}

func (everyKey) Ceiling(key []byte) ([]byte, bool) { return key, true }
func (everyKey) Contains([]byte) bool              { return true }

func TestSearchLeaseKeysAcrossSplit(t *testing.T) {
	for _, duringRead := range []bool{false, true} {
		cluster := &splitLease{}
		r := router.New(cluster, cluster, router.Options{})
		for search := range 4 {
			if search == 1 {
				cluster.known, cluster.splitsOnRead = !duringRead, duringRead
			}
			var found []string
			err := r.SearchLeaseKeys(t.Context(), router.LeaseKeySearch{Leases: []int64{1}, Within: everyKey{}, Serializable: true,
				Found: func(key []byte) error {
					found = append(found, string(key))
					return nil
				}})
			slices.Sort(found)
			if err != nil || !slices.Equal(found, []string{"a", "z"}) {
				t.Errorf("split during a read: %v, search %d: found %q, %v", duringRead, search, found, err)
			}
		}
	}
}
