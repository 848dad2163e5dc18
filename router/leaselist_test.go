package router

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// listedCluster has a new cut for each read point. Each of its two regions lists one lease, whose id is the cut read.
type listedCluster struct {
	splitOracle
	Stores
	cuts, reads atomic.Int64
	resume      chan struct{}
}

func (c *listedCluster) ReadPoint(context.Context) (pdpb.ReadPoint, error) {
	cut := c.cuts.Add(1)
	return pdpb.ReadPoint{Cut: pdpb.Cut(cut), Rev: mvcc.Revision(cut)}, nil
}

func (c *listedCluster) Read(_ context.Context, _ pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	c.reads.Add(1)
	<-c.resume
	record := regionpb.LeaseRecord{Grant: 1, TTL: 60}
	kv := &mvccpb.KeyValue{Key: binary.BigEndian.AppendUint64(nil, uint64(req.Cut)), Value: record.Append(nil)}
	return &regionpb.ReadResponse{KVs: []*mvccpb.KeyValue{kv}}, nil
}

func (c *listedCluster) ReadRemote(_ context.Context, regions []pdpb.Descriptor, _ func(int) *regionpb.ReadRequest) []*regionpb.ReadResponse {
	return make([]*regionpb.ReadResponse, len(regions))
}

func TestListsOfLeasesShareTheirReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients = 16
		c := &listedCluster{resume: make(chan struct{})}
		r := New(c, c, Options{})
		var wg sync.WaitGroup
		for cut := int64(1); cut <= clients; cut++ {
			wg.Go(func() {
				list, _, err := r.Leases(t.Context())
				if err != nil || len(list) != 2 || list[0].ID < cut || list[1].ID < cut {
					t.Errorf("the client at cut %d got %v, error %v", cut, list, err)
				}
			})
			synctest.Wait()
		}
		close(c.resume)
		wg.Wait()
		if reads := c.reads.Load(); reads != 4 {
			t.Errorf("%d reads, want 2 for the first client and 2 for all others", reads)
		}
	})
}
