package router_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

// frozenStore accepts every write and changes nothing. Unlike routertest.Store, it reads in logarithmic time.
type frozenStore struct {
	*routertest.Store
	kvs []*mvccpb.KeyValue // ascending
}

func (s *frozenStore) Lock(context.Context, pdpb.Descriptor, *regionpb.LockRequest) (regionpb.LockGrant, error) {
	return regionpb.LockGrant{ID: regionpb.LockID{Term: 1, Seq: 1}}, nil
}

// LeaderStore knows no leader, so that the router evaluates every transaction.
func (s *frozenStore) LeaderStore(*pdpb.Descriptor) raftid.StoreID { return 0 }

func (s *frozenStore) Prepare(context.Context, pdpb.Descriptor, *regionpb.PrepareRequest) (mvcc.Revision, error) {
	return 2, nil
}

func (s *frozenStore) Read(_ context.Context, _ pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	resp := &regionpb.ReadResponse{Rev: 1}
	switch {
	case req.Leases: // every region is registered for every lease
		resp.KVs = []*mvccpb.KeyValue{{}}
	case len(req.Keys) > 0:
		for _, key := range req.Keys {
			resp.KVs = append(resp.KVs, s.in(mvcc.Key(key))...)
		}
	default:
		resp.KVs = s.in(req.Span)
	}
	resp.Count = int64(len(resp.KVs))
	if req.CountOnly {
		resp.KVs, resp.Scanned = nil, req.WantScan
	} else if req.Limit > 0 && resp.Count > req.Limit {
		resp.KVs, resp.LimitHit = resp.KVs[:req.Limit], true
	}
	return resp, nil
}

func (s *frozenStore) in(span mvcc.Span) []*mvccpb.KeyValue {
	search := func(key []byte) int {
		i, _ := slices.BinarySearchFunc(s.kvs, key, func(kv *mvccpb.KeyValue, key []byte) int { return bytes.Compare(kv.Key, key) })
		return i
	}
	if span.End == nil {
		return s.kvs[search(span.Start):]
	}
	return s.kvs[search(span.Start):search(span.End)]
}

// slot is the part of the key space that belongs to one operation. The first half of the slots is in one region.
type slot string

func slotOf(i, n int) slot { return slot(fmt.Sprintf("%c%06d", "az"[2*i/n], i)) }

// allSlots, in place of a slot, has a prefix that contains every other.
const allSlots slot = ""

func (s slot) key() []byte { return []byte(s + "/k") }

func (s slot) prefix() (key, end []byte) {
	if s == allSlots {
		return []byte("a"), []byte{0}
	}
	return []byte(s + "/"), []byte(s + "0")
}

func (s slot) put(req *pb.PutRequest) *pb.RequestOp {
	req.Key = s.key()
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: req}}
}

func (s slot) get() *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: s.key()}}}
}

func (s slot) list() *pb.RequestOp {
	req := &pb.RangeRequest{}
	req.Key, req.RangeEnd = s.prefix()
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: req}}
}

func (s slot) deleteKey() *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: s.key(), PrevKv: true}}}
}

func (s slot) deletePrefix() *pb.RequestOp {
	req := &pb.DeleteRangeRequest{}
	req.Key, req.RangeEnd = s.prefix()
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: req}}
}

// exists holds if there is a key in a range.
func exists(key, end []byte) *pb.Compare {
	return &pb.Compare{Key: key, RangeEnd: end, Target: pb.Compare_VERSION, Result: pb.Compare_GREATER}
}

// txnShape is a transaction that grows with a number of slots.
type txnShape struct {
	name     string
	noKeys   bool // otherwise each slot has one
	bulkKeys int
	compare  func(slot) *pb.Compare
	// Each step adds an operation for every slot.
	steps []txnStep
}

type txnStep = func(s slot, i int) *pb.RequestOp

func perSlot(op func(slot) *pb.RequestOp) txnStep {
	return func(s slot, _ int) *pb.RequestOp { return op(s) }
}

func overAllSlots(op func(slot) *pb.RequestOp) txnStep {
	return func(slot, int) *pb.RequestOp { return op(allSlots) }
}

func txnShapes() []txnShape {
	put := func(s slot, _ int) *pb.RequestOp { return s.put(&pb.PutRequest{}) }
	keepValue := func(s slot, _ int) *pb.RequestOp { return s.put(&pb.PutRequest{IgnoreValue: true, PrevKv: true}) }
	ownLease := func(s slot, i int) *pb.RequestOp { return s.put(&pb.PutRequest{Lease: int64(1 + i)}) }
	oneLease := func(s slot, _ int) *pb.RequestOp { return s.put(&pb.PutRequest{Lease: 1}) }
	putBeside := func(s slot, _ int) *pb.RequestOp { return (s + "x").put(&pb.PutRequest{}) }
	nested := func(s slot, i int) *pb.RequestOp {
		txn := &pb.TxnRequest{Compare: []*pb.Compare{exists(s.key(), nil)}, Success: []*pb.RequestOp{s.deletePrefix()}, Failure: []*pb.RequestOp{put(s, i)}}
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
	}
	keyExists := func(s slot) *pb.Compare { return exists(s.key(), nil) }
	prefixExists := func(s slot) *pb.Compare { return exists(s.prefix()) }
	get, list, deleteKey, deletePrefix := perSlot(slot.get), perSlot(slot.list), perSlot(slot.deleteKey), perSlot(slot.deletePrefix)
	return []txnShape{
		{name: "put", steps: []txnStep{put}},
		{name: "put_keeping_value", steps: []txnStep{keepValue}},
		{name: "put_with_own_lease", steps: []txnStep{ownLease}},
		{name: "put_with_one_lease", steps: []txnStep{oneLease}},
		{name: "put_then_read", steps: []txnStep{put, get, list}},
		{name: "compare_key_and_get", compare: keyExists, steps: []txnStep{get}},
		{name: "compare_key_and_put", compare: keyExists, steps: []txnStep{put}},
		{name: "compare_prefix_and_list", compare: prefixExists, steps: []txnStep{list}},
		{name: "compare_prefix_and_put", compare: prefixExists, steps: []txnStep{put}},
		{name: "delete_key", steps: []txnStep{deleteKey}},
		{name: "delete_prefix", steps: []txnStep{deletePrefix}},
		{name: "delete_prefix_in_bulk", bulkKeys: 1, steps: []txnStep{deletePrefix}},
		{name: "delete_prefix_then_put", steps: []txnStep{deletePrefix, putBeside}},
		{name: "delete_prefix_then_read", steps: []txnStep{deletePrefix, get, list}},
		{name: "delete_prefix_then_all", steps: []txnStep{deletePrefix, overAllSlots(slot.deletePrefix)}},
		{name: "delete_key_then_all", steps: []txnStep{deleteKey, overAllSlots(slot.deletePrefix)}},
		{name: "delete_all_then_list_all", steps: []txnStep{overAllSlots(slot.deletePrefix), overAllSlots(slot.list)}},
		{name: "delete_nothing_then_list_all", noKeys: true, steps: []txnStep{deletePrefix, overAllSlots(slot.list)}},
		{name: "nested", steps: []txnStep{nested}},
	}
}

// build returns a router over two regions, and a transaction that visits n slots in descending order.
func (shape txnShape) build(n int) (*router.Router, *pb.TxnRequest) {
	s, req := &frozenStore{Store: routertest.New("m")}, &pb.TxnRequest{}
	for i := range n {
		if !shape.noKeys {
			s.kvs = append(s.kvs, &mvccpb.KeyValue{Key: slotOf(i, n).key(), CreateRevision: 1, ModRevision: 1, Version: 1})
		}
		if shape.compare != nil {
			req.Compare = append(req.Compare, shape.compare(slotOf(i, n)))
		}
	}
	for _, step := range shape.steps {
		for i := n - 1; i >= 0; i-- {
			req.Success = append(req.Success, step(slotOf(i, n), i))
		}
	}
	return router.New(s, s, router.Options{BulkKeys: shape.bulkKeys}), req
}

// The sizes of BenchmarkLargeTxn, in slots.
const fewSlots, moreSlots, manySlots = 250, 1000, 6000

func BenchmarkLargeTxn(b *testing.B) {
	for _, shape := range txnShapes() {
		for _, n := range []int{fewSlots, moreSlots, manySlots} {
			b.Run(fmt.Sprint(shape.name, "/", n), func(b *testing.B) {
				r, req := shape.build(n)
				b.ReportAllocs()
				for b.Loop() {
					resp, err := r.Txn(b.Context(), req)
					if err != nil || len(resp.Responses) != len(req.Success) {
						b.Fatalf("%d of %d responses: %v", len(resp.GetResponses()), len(req.Success), err)
					}
				}
			})
		}
	}
}

// TestTxnCostIsLinear counts the statements that BenchmarkLargeTxn executes, in a binary with coverage counters.
// Allocations would not do: a linear search makes none.
func TestTxnCostIsLinear(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles the package again")
	}
	t.Parallel()
	binary := filepath.Join(t.TempDir(), "counting.test")
	runCommand(t, "go", "test", "-c", "-vet=off", "-o", binary, "-covermode=atomic", "-coverpkg=braid/router,braid/router/txn,braid/region/regionpb", ".")
	for _, shape := range txnShapes() {
		t.Run(shape.name, func(t *testing.T) {
			few, more := countStatements(t, binary, shape, fewSlots), countStatements(t, binary, shape, moreSlots)
			// Sorting and searching add the ratio of the logarithms, which is 1.25. A quadratic cost adds 4.
			if growth := float64(more) / float64(few); growth > 1.25*moreSlots/fewSlots {
				t.Errorf("%d statements for %d slots and %d for %d: %.1f times as many", few, fewSlots, more, moreSlots, growth)
			}
		})
	}
}

func countStatements(t *testing.T, binary string, shape txnShape, n int) (total int64) {
	profile := filepath.Join(t.TempDir(), "profile")
	bench := fmt.Sprintf("-test.bench=^BenchmarkLargeTxn$/^%s$/^%d$", shape.name, n)
	runCommand(t, binary, "-test.run=^$", bench, "-test.benchtime=1x", "-test.coverprofile="+profile)
	data, err := os.ReadFile(profile)
	if err != nil {
		t.Fatal(err)
	}
	_, blocks, _ := strings.Cut(string(data), "\n") // the first line names the mode
	for line := range strings.Lines(blocks) {
		var position string
		var statements, executions int64
		if _, err := fmt.Sscan(line, &position, &statements, &executions); err != nil {
			t.Fatalf("profile line %q: %v", line, err)
		}
		total += statements * executions
	}
	if total < int64(n) {
		t.Fatalf("only %d statements were counted", total)
	}
	return total
}

func runCommand(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
}
