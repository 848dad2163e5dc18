package pd

import (
	"slices"
	"testing"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// recipients records to whom frames go.
type recipients []raftid.StoreID

func (r *recipients) SendFrame(to raftid.StoreID, _ []byte) bool {
	*r = append(*r, to)
	return true
}

func TestEachCutSendsOneFrameToEveryStream(t *testing.T) {
	f, core := newFeed(1, 1), NewMachine().Core()
	for _, store := range []raftid.StoreID{7, 6} {
		f.subscribe(core, store, &order.Subscribe{Session: 1})
	}
	flush := func(when string, want ...raftid.StoreID) {
		t.Helper()
		var got recipients
		f.flush(pdpb.Mark{}, order.Role{}, 0, nil, &got)
		if !slices.Equal(got, want) {
			t.Errorf("%s: frames went to %v, want %v", when, got, want)
		}
	}
	flush("after the subscriptions", 6, 7)
	flush("without a cut")
	f.cut(&order.CutResult{Items: []pdpb.Item{{Region: 2}}})
	f.cut(&order.CutResult{})
	flush("after cuts of other stores' regions", 6, 7)
	f.wantMark(5, 7, 1, 6)
	flush("while a store waits for the next cut")
	f.wantMark(5, 7, 1, 5)
	flush("when a store may have lost a frame", 7)
}
