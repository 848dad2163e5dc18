package region

import (
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// prepareDirect returns the refusal of a part, if there is one.
func (h *host) prepareDirect(attempt pdpb.AttemptID, part regionpb.DirectPart) (refusal error) {
	part.Subs = make([]int64, len(part.Puts))
	req := &regionpb.DirectRequest{Attempt: attempt, Participants: []regionpb.RegionID{testDesc.ID, testDesc.ID + 1}}
	h.r.Lock(DirectLock(1, req, &part, func(_ mvcc.Revision, err error) { refusal = err }))
	h.work()
	return refusal
}

func TestRefusedDirectPrepareLeavesNothing(t *testing.T) {
	h := newHost(1, testDesc, func(*Config) {})
	h.lead(6)
	h.commit(11)
	type puts = []*pb.PutRequest
	a, b := []byte("a"), []byte("b")
	must(h.prepareDirect(1, regionpb.DirectPart{Puts: puts{{Key: a}}}))
	last := h.log.LastIndex()
	for name, tc := range map[string]struct {
		part regionpb.DirectPart
		want regionpb.Code
	}{
		"locked key":     {regionpb.DirectPart{Puts: puts{{Key: b}, {Key: a}}}, regionpb.LockBusy},
		"locked compare": {regionpb.DirectPart{Compares: []*pb.Compare{{Key: a}}}, regionpb.LockBusy},
		"wrong epoch":    {regionpb.DirectPart{Epoch: 99, Puts: puts{{Key: b}}}, regionpb.EpochMismatch},
		"compare fails":  {regionpb.DirectPart{Compares: []*pb.Compare{{Key: b, Result: pb.Compare_GREATER}}}, regionpb.WritesNothing},
		"unknown lease":  {regionpb.DirectPart{Puts: puts{{Key: b, Lease: 5}}}, regionpb.WritesNothing},
		"missing key":    {regionpb.DirectPart{Puts: puts{{Key: b, IgnoreLease: true}}}, regionpb.WritesNothing},
		"duplicate key":  {regionpb.DirectPart{Puts: puts{{Key: b}, {Key: b}}}, regionpb.WritesNothing},
	} {
		err := h.prepareDirect(2, tc.part)
		if s := h.r.Stats(); !errors.Is(err, regionpb.ErrorOf(tc.want)) || s.Locks != 1 || s.OverlayKeys != 0 || h.log.LastIndex() != last {
			t.Errorf("%s: %v with %+v, want %v", name, err, s, tc.want)
		}
	}
}

func TestPreparesShareAnEntry(t *testing.T) {
	h := newHost(1, testDesc, func(c *Config) { c.Limits = Limits{PipelineCommandsMin: 8, PipelinePreparesMax: 1} })
	h.lead(6)
	h.commit(11)
	for i := range pdpb.AttemptID(6) {
		must(h.prepareDirect(i+1, regionpb.DirectPart{Puts: []*pb.PutRequest{{Key: fmt.Appendf(nil, "b%d", i)}}}))
	}
	// The last four share an entry as soon as the first two are committed, so one cut can order all six.
	for _, want := range []uint64{2, 3} {
		if s := h.r.Stats(); s.Proposed != want {
			t.Fatalf("%d entries, want %d", s.Proposed, want)
		}
		h.commit(h.log.LastIndex())
	}
	report, _ := h.r.BuildReport()
	it, _ := newFakeOrder(&testDesc).order(&report, 0)
	h.r.Deliver([]pdpb.Item{*it})
	h.work()
	if s := h.r.Stats(); s.Prepared != 6 || s.Proposed != 3 {
		t.Fatalf("%d prepared, %d entries; want 6 and 3", s.Prepared, s.Proposed)
	}
}

func TestWhenPreparesWaitForACommit(t *testing.T) {
	const passing = 2
	lockCold := func(now bool) func(*host) {
		return func(h *host) {
			h.r.Lock(&Lock{Attempt: 100, Age: 100, Now: now, Heads: true, Reply: func(regionpb.LockGrant, error) {},
				Spans: []regionpb.LockSpan{{Span: mvcc.Key([]byte("cold"))}}})
		}
	}
	lockMany := func(n int) func(*host) {
		return func(h *host) {
			for i := range pdpb.AttemptID(n) {
				h.r.Lock(&Lock{Attempt: 100 + i, Age: 100 + i, Reply: func(regionpb.LockGrant, error) {},
					Spans: []regionpb.LockSpan{{Span: mvcc.Key([]byte("shared"))}}})
			}
		}
	}
	for name, tc := range map[string]struct {
		others  func(*host)
		entries uint64
	}{
		"few locks":                        {lockMany(1), passing + 1},
		"many locks":                       {lockMany(crowdedLocks * passing), 1},
		"a waiter that waits for no lock":  {lockCold(true), passing + 1},
		"a waiter that may wait for locks": {lockCold(false), 5},
	} {
		h := newHost(1, testDesc, func(c *Config) {
			c.Limits = Limits{PipelineCommandsMin: 8, PipelinePreparesMax: passing}
			c.ReadAhead = func(a *ReadAhead) {
				if a.find([]byte("cold")) == nil {
					a.Finish()
				}
			}
		})
		h.lead(6)
		h.commit(11)
		tc.others(h)
		for i := range pdpb.AttemptID(5) {
			must(h.prepareDirect(i+1, regionpb.DirectPart{Puts: []*pb.PutRequest{{Key: fmt.Appendf(nil, "b%d", i)}}}))
		}
		if got := h.r.Stats().Proposed; got != tc.entries {
			t.Errorf("%s: five prepares made %d entries before a commit, want %d", name, got, tc.entries)
		}
	}
}

func TestSharedLeaseLockPassesPendingPuts(t *testing.T) {
	desc := testDesc
	desc.Span = mvcc.Span{} // holds the lease's record
	h := newHost(1, desc, func(*Config) {})
	h.lead(6)
	h.commit(11)
	const lease = 5
	write := func(w *Write) {
		w.Reply = func(_ *pb.TxnResponse, err error) { must(err) }
		h.r.Write(w)
		h.work()
	}
	granted := func(attempt pdpb.AttemptID, exclusive bool) (ok bool) {
		h.r.Lock(&Lock{Attempt: attempt, Spans: []regionpb.LockSpan{{Lease: lease, Exclusive: exclusive}},
			Reply: func(_ regionpb.LockGrant, err error) { ok = err == nil }})
		h.work()
		h.r.Release(attempt)
		h.work()
		return ok
	}
	write(&Write{Lease: &regionpb.LeaseCommand{Op: regionpb.LeaseGrant, ID: lease, TTL: 60}})
	if granted(1, false) {
		t.Error("a shared lock did not wait for the lease's pending record")
	}
	h.commit(h.log.LastIndex())
	report, _ := h.r.BuildReport()
	it, _ := newFakeOrder(&desc).order(&report, 0)
	h.r.Deliver([]pdpb.Item{*it})
	write(&Write{Txn: regionpb.NewPut(&pb.PutRequest{Key: []byte("a"), Lease: lease}).Txn})
	if shared, exclusive := granted(2, false), granted(3, true); !shared || exclusive {
		t.Errorf("granted beside a pending put: shared %v, exclusive %v", shared, exclusive)
	}
}
