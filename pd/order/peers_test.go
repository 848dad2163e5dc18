package order

import (
	"testing"

	"braid/pd/pdpb"
)

// TestPeerChangeIsOrderedOnce: a fence does not void a configuration change (G1), and an overlapping report does
// not repeat it (P2).
func TestPeerChangeIsOrderedOnce(t *testing.T) {
	c := NewCore()
	c.AddRegion(&pdpb.Descriptor{ID: 2, Epoch: 1, StartIndex: 10, StartTerm: 1})
	c.Apply(&CutProposal{Events: []Event{{Kind: EventRaiseFence}}})
	facts := []pdpb.Fact{{Index: 11, Peers: &pdpb.Descriptor{ID: 2, Epoch: 2}}}
	for i, want := range []int{1, 0} {
		upto := uint64(11 + i)
		res := c.Apply(&CutProposal{Parts: []pdpb.Report{{Region: 2, From: 10, Upto: upto, UptoTerm: 1, Runs: []pdpb.Run{{Index: upto}}, Facts: facts}}})
		if len(res.Items) != 1 || len(res.PeerChanges) != want || res.Revisions != 0 || len(res.Decided) != 0 {
			t.Errorf("report up to %d: want one item and %d changes, got %v", upto, want, &res)
		}
	}
}
