package region

import (
	"fmt"
	"slices"
	"testing"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

func TestInheritedRevocationPutsItsLeaseInDoubt(t *testing.T) {
	const lease, attempt = 1, 9
	for _, c := range []struct {
		name           string
		record         mvcc.RecordKey
		commit, depose bool
		before, after  string
	}{
		{name: "committed", record: regionpb.LeaseKey(lease), commit: true, before: "doubt [1]; term 8; ", after: "gone 1; doubt []; "},
		{name: "aborted", record: regionpb.LeaseKey(lease), before: "doubt [1]; term 8; ", after: "doubt []; "},
		{name: "deposed", record: regionpb.LeaseKey(lease), depose: true, before: "doubt [1]; term 8; ", after: "term 0; doubt []; "},
		{name: "of another region's lease", record: regionpb.RegisteredKey(testDesc.Span.Start, lease), commit: true, before: "term 8; "},
	} {
		t.Run(c.name, func(t *testing.T) {
			var events string
			h := newHost(1, testDesc, func(c *Config) {
				c.Observer.LeaseTerm = func(term uint64) { events += fmt.Sprintf("term %d; ", term) }
				c.Observer.LeasesInDoubt = func(ids []int64) { events += fmt.Sprintf("doubt %v; ", ids) }
				c.Observer.Leases = func(changes []LeaseChange) { events += fmt.Sprintf("gone %d; ", changes[0].ID) }
			})
			expect := func(want string) {
				t.Helper()
				if events != want || h.fatal != nil {
					t.Errorf("got %q and error %v, want %q", events, h.fatal, want)
				}
				events = ""
			}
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
			expect("term 6; term 0; ")
			h.lead(8)
			cut()
			expect(c.before)

			if c.depose {
				h.follow(9, 2)
			} else {
				h.r.Write(&Write{Txn: putTxn("k", "v"), Reply: reply(new([]error))})
				h.work()
				cut(pdpb.Decision{Attempt: attempt, Commit: c.commit, Rev: order.rev + 1})
			}
			expect(c.after)
		})
	}
}

func TestInheritedRevocationsAreDecidedOneByOne(t *testing.T) {
	revocation := func(attempt pdpb.AttemptID, leases ...int64) regionpb.Prepared {
		p := regionpb.Prepared{Attempt: attempt}
		for _, id := range leases {
			p.Records = append(p.Records, regionpb.RecordEffect{Key: regionpb.LeaseKey(id)})
		}
		return p
	}
	first, second, ofThisTerm := revocation(4, 1, 2), revocation(6, 3), revocation(5, 7)
	var reports [][]int64
	report := func(leases []int64) { reports = append(reports, leases) }

	var doubt inheritedRevocations
	doubt.set([]regionpb.Prepared{first, second}, report)
	doubt.narrow([]regionpb.Prepared{first, ofThisTerm, second}, report)
	doubt.narrow([]regionpb.Prepared{ofThisTerm, second}, report)
	doubt.narrow([]regionpb.Prepared{ofThisTerm}, report)
	doubt.narrow(nil, report)
	if want := [][]int64{{1, 2, 3}, {3}, nil}; !slices.EqualFunc(reports, want, slices.Equal) {
		t.Errorf("leases in doubt are %v in turn, want %v", reports, want)
	}
}
