package host

import (
	"testing"

	"braid/pd/pdpb"
)

// testOracle has a directory that includes every change through a cut.
type testOracle struct {
	single          bool
	regions         []pdpb.Descriptor
	through, wanted pdpb.Cut
}

func (o *testOracle) MultiGroup() bool      { return !o.single }
func (o *testOracle) WantMark(cut pdpb.Cut) { o.wanted = cut }

func (o *testOracle) RegionsThrough(cut pdpb.Cut) ([]pdpb.Descriptor, bool) {
	return o.regions, cut <= o.through
}

// orphanedStore has restarted with the child's log and without its state.
func orphanedStore(t *testing.T) *testStore {
	s := newTestStore(t, Config{})
	s.fill()
	s.settle(s.split())
	s.crash()
	return s
}

func TestReconcileWaitsForCurrentDirectory(t *testing.T) {
	o := &testOracle{through: 8}
	if s := newTestStore(t, Config{}); s.NeedsReadPoint(o) || !s.MayReconcile(o) {
		t.Error("a store without orphans waits")
	}
	s := orphanedStore(t)
	if !s.NeedsReadPoint(o) || s.MayReconcile(o) {
		t.Error("a store with orphans does not wait for a read point")
	}
	s.ObserveReadPoint(pdpb.ReadPoint{Cut: 9})
	if s.NeedsReadPoint(o) || s.MayReconcile(o) || o.wanted != 9 {
		t.Errorf("a store with an old directory must wait for cut 9; it asks for %d", o.wanted)
	}
	if o.through = 9; !s.MayReconcile(o) {
		t.Error("a store with a current directory waits")
	}
	if o.through = 0; !s.MayReconcile(o) {
		t.Error("a store waits again after its stream broke")
	}
}

func TestSingleGroupReconcilesAtOnce(t *testing.T) {
	s, o := orphanedStore(t), &testOracle{single: true}
	if s.NeedsReadPoint(o) || !s.MayReconcile(o) {
		t.Error("a store in single-group mode waits")
	}
	if o.single = false; !s.MayReconcile(o) {
		t.Error("a conversion stops reconciliation")
	}
}

func TestOrphansResolveAgainstCurrentDirectory(t *testing.T) {
	s, o := orphanedStore(t), &testOracle{regions: []pdpb.Descriptor{whole}, through: 8}
	s.ResolveOrphans(o)
	s.ObserveReadPoint(pdpb.ReadPoint{Cut: 9})
	if s.ResolveOrphans(o); !s.HasOrphans() {
		t.Fatal("a directory from before the split ends the child's log")
	}
	left, right := halves()
	o.regions, o.through = []pdpb.Descriptor{left.Merge(&right, mergedID, leaderTerm)}, 9
	if s.ResolveOrphans(o); s.HasOrphans() {
		t.Error("the log of a merged region is kept")
	}
}
