package region

import (
	"slices"
	"testing"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// A new leader must not renew a lease whose expiry may still commit, but need not wait for other attempts.
func TestLeaseTermWaitsForAnInheritedRevocation(t *testing.T) {
	const lease, attempt = 1, 9
	for _, c := range []struct {
		name          string
		record        mvcc.RecordKey
		commit, waits bool
	}{
		{"committed", regionpb.LeaseKey(lease), true, true},
		{"aborted", regionpb.LeaseKey(lease), false, true},
		{"of another region's lease", regionpb.RegisteredKey(testDesc.Span.Start, lease), true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var terms []uint64
			h := newHost(1, testDesc, func(c *Config) { c.Observer.LeaseTerm = func(term uint64) { terms = append(terms, term) } })
			order := newFakeOrder(&testDesc)
			cut := func(decisions ...pdpb.Decision) {
				h.commit(h.log.LastIndex())
				report, _ := h.r.BuildReport()
				if item, ok := order.order(&report, 0); ok {
					item.Decisions = decisions
					h.r.Deliver([]pdpb.Item{*item})
				}
				h.work()
			}
			h.lead(6)
			cut()
			h.r.Lock(&Lock{Attempt: attempt, Age: attempt, Owner: 1, Term: 6, Spans: []regionpb.LockSpan{{Lease: lease, Exclusive: true}},
				Reply: func(grant regionpb.LockGrant, err error) {
					must(err)
					h.r.Prepare(&Prepare{Request: &regionpb.PrepareRequest{Region: testDesc.ID, Attempt: attempt, Lock: grant.ID,
						Participants: []regionpb.RegionID{testDesc.ID, testDesc.ID + 1}, Records: []regionpb.RecordEffect{{Key: c.record}}},
						Reply: func(mvcc.Revision, error) {}})
				}})
			h.work()
			h.work()
			cut()

			h.follow(7, 2)
			h.lead(8)
			cut()
			if at := h.r.Applied(); len(at.Prepared) != 1 || at.Index < h.log.role.Open {
				t.Fatalf("the new leader has applied %d of %d entries, with %d prepared attempts", at.Index, h.log.role.Open, len(at.Prepared))
			}
			if slices.Contains(terms, 8) == c.waits {
				t.Errorf("before the decision, the lease terms are %v", terms)
			}

			h.r.Write(&Write{Txn: putTxn("k", "v"), Reply: reply(new([]error))})
			h.work()
			cut(pdpb.Decision{Attempt: attempt, Commit: c.commit, Rev: order.rev + 1})
			if !slices.Equal(terms, []uint64{6, 0, 8}) || h.fatal != nil {
				t.Errorf("after the decision, the lease terms are %v, and the error is %v", terms, h.fatal)
			}
		})
	}
}
