//go:build !race

package region

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// TestPrepareAllocations counts what a leader allocates for a prepare of two puts, from its lock to its commit. As under
// load, prepares share their entries, and each stays open for one item. The budgets are the measured counts plus a tenth.
func TestPrepareAllocations(t *testing.T) {
	const rounds, batch, objectsMax, bytesMax = 50, 16, 37, 8100
	h, order := newHost(1, testDesc, nil), newFakeOrder(&testDesc)
	var err error
	h.r, err = NewReplica(Config{
		Replica: 1, Engine: nullStore{}, Position: InitialPosition(testDesc, 1), Order: h.stream, Wake: func() {},
		Fatal: func(err error) { t.Fatal(err) }, Observer: Observer{Events: func([]mvcc.Version, mvcc.Revision) {}},
	})
	must(err)
	h.lead(6)
	h.commit(11)

	committed := 0
	reply := func(_ mvcc.Revision, err error) {
		must(err)
		committed++
	}
	objects, bytes := math.Inf(1), math.Inf(1)
	var open []*regionpb.DirectRequest
	var before, after runtime.MemStats
	for round := range rounds {
		requests := directRequests(pdpb.AttemptID(1+round*batch), batch)
		runtime.ReadMemStats(&before)
		for _, req := range requests {
			h.r.Lock(DirectLock(1, req, &req.Parts[0], reply))
		}
		h.work()
		h.commit(h.log.LastIndex())
		report, _ := h.r.BuildReport()
		item, _ := order.order(&report, 0)
		for _, req := range open {
			order.rev++
			item.Decisions = append(item.Decisions, pdpb.Decision{Attempt: req.Attempt, Commit: true, Rev: order.rev})
		}
		h.r.Deliver([]pdpb.Item{*item})
		h.work()
		runtime.ReadMemStats(&after)
		if open != nil {
			objects = min(objects, float64(after.Mallocs-before.Mallocs)/batch)
			bytes = min(bytes, float64(after.TotalAlloc-before.TotalAlloc)/batch)
		}
		open = requests
	}
	if committed != (rounds-1)*batch {
		t.Fatalf("%d attempts have committed", committed)
	}
	t.Logf("%.1f allocations, %.0f bytes", objects, bytes)
	if objects > objectsMax || bytes > bytesMax {
		t.Errorf("the budget is %d allocations and %d bytes", objectsMax, bytesMax)
	}
}

// directRequests returns attempts over five regions, each with two puts of 1 KiB in testDesc's.
func directRequests(first pdpb.AttemptID, n int) (requests []*regionpb.DirectRequest) {
	random := rand.NewChaCha8([32]byte{}) // entries of random values are not compressed
	for attempt := first; len(requests) < n; attempt++ {
		part := regionpb.DirectPart{Region: testDesc.ID, Subs: []int64{0, 1}}
		for i := range part.Subs {
			put := &pb.PutRequest{Key: fmt.Appendf(nil, "key-%08d-%d", attempt, i), Value: make([]byte, 1<<10)}
			_, err := random.Read(put.Value)
			must(err)
			part.Puts = append(part.Puts, put)
		}
		requests = append(requests, &regionpb.DirectRequest{
			Attempt: attempt, Participants: []pdpb.RegionID{testDesc.ID, 20, 21, 22, 23}, Parts: []regionpb.DirectPart{part},
		})
	}
	return requests
}
