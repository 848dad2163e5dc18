package placement

import (
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// serves reports whether a new member may serve clients.
func (w *world) serves(id raftid.StoreID) bool {
	r := w.plan()
	w.carryOut(r)
	m, _ := w.dir.Cluster.Member(id)
	return m.State == pdpb.MemberVoter || slices.Contains(r.Promoted, id)
}

func TestReplacementDoesNotWaitForAnother(t *testing.T) {
	for _, stores := range []int{5, 6, 9} {
		w := newLife(t, stores, 5, 0, 20, 1)
		lost := w.bytesOn(4, 5)
		early, late := w.replaceDead(4, time.Second), w.replaceDead(5, time.Second)
		w.advance(5 * time.Second)
		w.start(early)
		for began := w.now; !w.serves(early); {
			if w.now > began+2*time.Minute {
				t.Fatalf("%d stores: the replacement does not serve:\n%v", stores, &w.dir)
			}
		}
		share := w.bytesOn(early)
		w.advance(time.Minute)
		if share < 0.4*lost || w.bytesOn(early) != share {
			t.Errorf("%d stores: it served with %.0f of %.0f lost bytes, and then had %.0f", stores, share, lost, w.bytesOn(early))
		}
		if w.serves(late) {
			t.Errorf("%d stores: the member that has not started serves", stores)
		}
		w.start(late)
		w.expectCopies("two replacements", lost)
	}
}

func TestJoinerDoesNotWaitForAReplacement(t *testing.T) {
	w := newLife(t, 6, 3, 0, 20, 1)
	w.replaceDead(5, time.Second)
	w.advance(5 * time.Second)
	w.join(7, false)
	w.advance(5 * time.Second)
	if !w.serves(7) {
		t.Errorf("the new member does not serve:\n%v", &w.dir)
	}
}
