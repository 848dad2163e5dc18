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

// lossyLink carries frames to a client, unless it is down.
type lossyLink struct {
	t        *testing.T
	client   *order.ClientCore
	down     bool
	accepted bool // the last frame
}

func (l *lossyLink) SendFrame(_ raftid.StoreID, data []byte) bool {
	if l.down {
		return false
	}
	frame, err := order.DecodeFrame(data)
	if err != nil {
		l.t.Fatal(err)
	}
	_, l.accepted = l.client.Frame(1, frame)
	return true
}

// A request of the same session opens a forgotten stream again, without its subscriptions. Its second frame has the
// number that the store expects next.
func TestForgottenStreamDoesNotPassForItsPredecessor(t *testing.T) {
	f, core := newFeed(1, 1), NewMachine().Core()
	link := &lossyLink{t: t, client: order.NewClientCore(order.ClientOptions{Self: 7, Members: []raftid.StoreID{1}})}
	request := link.client.Take().Requests[0].Subscribe
	send := func(frames int, down bool) {
		link.down = down
		for range frames {
			f.all()
			f.flush(pdpb.Mark{}, order.Role{}, 0, nil, link)
		}
	}
	f.subscribe(core, 7, request)
	send(1, false)
	if !link.accepted {
		t.Fatal("the store refused the first frame")
	}
	send(dropsMax, true)
	f.subscribe(core, 7, request)
	send(1, true)
	send(1, false)
	if link.accepted {
		t.Error("the store took the frame for the next of its stream")
	}
}
