package pd

import (
	"testing"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

func (l mergeLab) run(cmd pdpb.Command, want pdpb.Refusal) *order.CutResult {
	l.t.Helper()
	res := l.cut(order.CutProposal{Events: []order.Event{{Kind: order.EventCluster, Command: &cmd}}})
	if got := res.Events[0].Refusal; got != want {
		l.t.Fatalf("%v: %v, want %v", &cmd, got, want)
	}
	return res
}

func recoverCommand(lost raftid.StoreID, regions ...pdpb.RegionRecovery) pdpb.Command {
	return pdpb.Command{Kind: pdpb.RecoverRegions, Recovery: pdpb.Recovery{Lost: []raftid.StoreID{lost}, Regions: regions}}
}

// newRecoveryLab has member 1, and member 2 to lose.
func newRecoveryLab(t *testing.T) mergeLab {
	l := newMergeLab(t)
	l.run(pdpb.Command{Kind: pdpb.ClaimMember, Member: 1, Claim: 1}, 0)
	l.run(pdpb.Command{Kind: pdpb.AddMember, Member: 2, PeerURLs: []string{"u"}}, 0)
	for level := pdpb.LevelDirect; level <= pdpb.LevelRecovery; level++ {
		l.run(recoverCommand(2), pdpb.RefusedLevel)
		l.run(pdpb.Command{Kind: pdpb.RaiseLevel, Level: level}, 0)
	}
	return l
}

func TestRecoveryIsRefusedWhole(t *testing.T) {
	l := newRecoveryLab(t)
	l.report(4, pdpb.Fact{Attempt: 50, Participants: []pdpb.RegionID{2, 4}})
	region := func(id pdpb.RegionID, epoch, newest uint64, store raftid.StoreID) pdpb.RegionRecovery {
		return pdpb.RegionRecovery{Region: id, Epoch: epoch, Newest: newest, Store: store, Source: pdpb.SourceBehind}
	}
	good, before, mark := region(2, 1, 0, 1), l.Directory(), l.core.Mark()
	l.run(recoverCommand(2, good, region(4, 1, 0, 1)), pdpb.RefusedStale)
	l.run(recoverCommand(2, good, region(4, 2, 1, 1)), pdpb.RefusedStale)
	l.run(recoverCommand(2, good, region(9, 1, 0, 1)), pdpb.RefusedStale)
	l.run(recoverCommand(2, good, good), pdpb.RefusedInvalid)
	l.run(recoverCommand(2, region(2, 1, 0, 2)), pdpb.RefusedInvalid)
	l.run(recoverCommand(3, good), pdpb.RefusedNotFound)
	l.run(recoverCommand(1), pdpb.RefusedNotEnoughStarted)
	if now := l.core.Mark(); l.Directory() != before || now.Rev != mark.Rev || now.Floor != mark.Floor || l.core.OpenTxns() != 1 {
		t.Errorf("refused commands changed the state:\n%v", l.Machine)
	}
}

func TestRecoveryWithLoss(t *testing.T) {
	l := newRecoveryLab(t)
	l.report(4, pdpb.Fact{Attempt: 50, Participants: []pdpb.RegionID{2, 4}})
	old := l.Directory()
	res := l.run(recoverCommand(2,
		pdpb.RegionRecovery{Region: 2, Epoch: 1, Store: 1, Source: pdpb.SourceBehind},
		pdpb.RegionRecovery{Region: 3, Epoch: 1, Store: 1, Source: pdpb.SourceComplete}), 0)
	if len(res.Items) != 1 || res.Items[0].Region != 4 || len(res.Items[0].Decisions) != 1 || res.Items[0].Decisions[0].Commit {
		t.Errorf("the other participant is not told of an abort:\n%v", res)
	}
	lost, _ := l.cluster.Member(2)
	if res.Mark.Rev != 3 || res.Mark.Floor != 3 || l.cluster.LeaseRepair != 3 || !lost.Leaving || len(l.cluster.Merges) > 0 ||
		res.Replaced[0].Into.Recovered.Floor != 3 || res.Replaced[1].Into.Recovered.Floor != 0 {
		t.Errorf("%v%v", res, l.Machine)
	}
	if now := l.Directory(); old.With(now.Since(old.Version)).String() != now.String() {
		t.Errorf("an old directory with the changes differs from\n%v", now)
	}
	if l.run(pdpb.Command{Kind: pdpb.FinishLeaseRepair, Revision: 2}, 0); l.cluster.LeaseRepair != 3 {
		t.Error("the repair after an earlier recovery counts for this one")
	}
	if l.run(pdpb.Command{Kind: pdpb.FinishLeaseRepair, Revision: 3}, 0); l.cluster.LeaseRepair != 0 {
		t.Error("the repair is still due")
	}
}
