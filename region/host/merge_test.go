package host

import (
	"encoding/binary"
	"errors"
	"fmt"
	"testing"

	"braid/internal/testonly/mutant"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
)

const mergedID = 9

// frozenStore has flushed the freezes of both halves, which are compacted and collected unequally far.
func frozenStore(t *testing.T, cfg Config) (s *testStore, merged pdpb.Descriptor) {
	s = newTestStore(t, cfg)
	left, right := halves()
	b := s.engine.NewBatch()
	for i, d := range []pdpb.Descriptor{left, right} {
		p := region.InitialPosition(d, mvcc.Revision(200+i))
		p.Floor, p.Prepared = mvcc.Revision(50-i), []regionpb.Prepared{{Attempt: mergedID, Participants: pdpb.FreezeParticipants(d.ID)}}
		s.must(b.SetPosition(uint64(d.ID), p.Append(nil)))
		s.must(b.SetPosition(uint64(d.ID)|progressBit, binary.BigEndian.AppendUint64(nil, uint64(p.Floor))))
	}
	s.must(errors.Join(b.Commit(), b.Close()))
	s.putKeys(s.engine.Store, "az")
	s.crash()
	return s, left.Merge(&right, mergedID, max(left.StartTerm, right.StartTerm))
}

func TestMergedState(t *testing.T) {
	mutant.Compare(t, "mergelowerfloor", func(t *testing.T, mutated bool) {
		s, merged := frozenStore(t, Config{})
		s.settle(merged)
		r := s.Get(mergedID)
		collected, err := r.Collected()
		s.must(err)
		if p := r.Applied(); p.Revision != 201 || collected != 49 || p.Descriptor.String() != merged.String() {
			t.Errorf("%v at %v, collected through %d", &p.Descriptor, &p, collected)
		}
		_, err = r.TryRead(&regionpb.ReadRequest{Rev: 49})
		if errors.Is(err, regionpb.ErrorOf(regionpb.Compacted)) == mutated {
			t.Errorf("a read below the left half's compaction revision: %v", err)
		}
	})
}

func TestMergeSurvivesCrashes(t *testing.T) {
	for n := range 5 {
		s, merged := frozenStore(t, Config{})
		for _, step := range []func(){func() { s.reconcile(merged) }, s.discard, func() { s.disk.Flush(-1) }, s.discard}[:n] {
			step()
		}
		s.crash()
		s.settle(halves()) // an old directory
		s.settle(merged)
		if len(s.groups) != 1 || s.Served(mergedID) == nil || s.keys() != "az" || len(s.engine.Store.Positions()) != 2 ||
			len(s.Destroyed(parentID)) == 0 || len(s.Destroyed(childID)) == 0 {
			t.Errorf("crash after %d steps: %s, positions %x", n, s.state(), s.engine.Store.Positions())
		}
	}
}

// A store hears of a merge only after the new region has changed again.
func TestLateMerge(t *testing.T) {
	_, merged := frozenStore(t, Config{})
	front, back := merged.Split([]byte("f"), 10, 20, 5)
	elsewhere := departed(front)
	for _, c := range []struct {
		name      string
		directory []pdpb.Descriptor
		want      string
	}{
		{"split", []pdpb.Descriptor{front, back}, `1 "az"`},
		{"moved away", []pdpb.Descriptor{departed(merged)}, `0 ""`},
		{"moved away and merged again", []pdpb.Descriptor{elsewhere.Merge(new(departed(back)), 11, 6)}, `0 ""`},
	} {
		s, _ := frozenStore(t, Config{})
		s.settle(c.directory...)
		if got := fmt.Sprintf("%d %q", len(s.groups), s.keys()); got != c.want {
			t.Errorf("%s: replicas and keys are %s, want %s", c.name, got, c.want)
		}
	}
}

func TestOrphanOfMergedRegion(t *testing.T) {
	s := newTestStore(t, Config{})
	s.fill()
	left, right := s.split()
	s.settle(left, right) // the child's log is synced, its state is not flushed
	s.crash()
	if s.DiscardEndedOrphans([]pdpb.Descriptor{left, right}); !s.HasOrphans() {
		t.Fatal("the log of a listed region is not kept")
	}
	left, right = departed(left), departed(right)
	merged := left.Merge(&right, mergedID, leaderTerm)
	s.DiscardEndedOrphans([]pdpb.Descriptor{merged})
	if s.settle(merged); s.HasOrphans() || s.disk.Log(childID).DurableIndex() > 0 || s.state() != "[]" {
		t.Errorf("left behind: %s, log through %d", s.state(), s.disk.Log(childID).DurableIndex())
	}
}
