package host

import (
	"errors"
	"testing"
	"time"

	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
)

const recoveredID = 20

// survivingStore has flushed a replica of the whole key space with a key in each half.
func survivingStore(t *testing.T, cfg Config) *testStore {
	s := newTestStore(t, cfg)
	b := s.engine.NewBatch()
	p := region.InitialPosition(whole, 200)
	p.Prepared = []regionpb.Prepared{{Attempt: 7, Participants: []pdpb.RegionID{parentID, 99}}}
	s.must(errors.Join(b.SetPosition(parentID, p.Append(nil)), b.Commit(), b.Close()))
	s.putKeys(s.engine.Store, "az")
	s.crash()
	s.settle(whole)
	return s
}

func recovered(d pdpb.Descriptor, id pdpb.RegionID, source pdpb.Source) pdpb.Descriptor {
	how := pdpb.Recovered{Source: source}
	if source != pdpb.SourceComplete {
		how.Floor = 300
	}
	return d.Recover(id, localStore, leaderTerm, how)
}

func TestRecoverySurvivesCrashes(t *testing.T) {
	into := recovered(whole, recoveredID, pdpb.SourceComplete)
	for n := range 5 {
		s := survivingStore(t, Config{})
		for _, step := range []func(){func() { s.reconcile(into) }, s.discard, func() { s.disk.Flush(-1) }, s.discard}[:n] {
			step()
		}
		s.crash()
		s.settle(whole) // an old directory
		s.settle(into)
		r := s.Served(recoveredID)
		if r == nil || len(s.groups) != 1 || s.keys() != "az" || len(s.Destroyed(parentID)) == 0 {
			t.Fatalf("crash after %d steps: %s", n, s.state())
		}
		if p := r.Applied(); p.Revision != 200 || p.Floor != -1 || len(p.Prepared) > 0 || p.Descriptor.String() != into.String() {
			t.Errorf("crash after %d steps: %v at %v", n, &p.Descriptor, &p)
		}
	}
}

func TestRecoveredRegionWaitsAlsoAfterRestart(t *testing.T) {
	const delay = 4 * time.Second
	s := survivingStore(t, Config{RecoveryDelay: delay})
	s.reconcile(recovered(whole, recoveredID, pdpb.SourceComplete))
	for _, restart := range []bool{false, true} {
		if restart {
			s.crash()
		}
		for _, now := range []time.Duration{0, delay - 1, delay} {
			retry, err := s.StartChildren(time.Hour + now)
			if s.must(err); retry != delay-now || (s.groups[recoveredID] != nil) != (now == delay) {
				t.Errorf("restart %t, after %v: retry in %v, %s", restart, now, retry, s.state())
			}
		}
	}
}

func TestRecoveryFromParentThatMissedSplit(t *testing.T) {
	left, right := halves()
	elsewhere := func(d pdpb.Descriptor) pdpb.Descriptor {
		d.Peers = []pdpb.Peer{{Replica: 1, Store: localStore + 1}}
		return d
	}
	front, back := recovered(left, recoveredID, pdpb.SourceBehind), recovered(right, recoveredID+1, pdpb.SourceBehind)
	for _, tc := range []struct {
		regions []pdpb.Descriptor
		keys    string
		groups  int
	}{
		{[]pdpb.Descriptor{front, back}, "az", 2},
		{[]pdpb.Descriptor{front, elsewhere(back)}, "a", 1},
		{[]pdpb.Descriptor{elsewhere(front), back}, "z", 1},
		{[]pdpb.Descriptor{front, recovered(right, recoveredID+1, pdpb.SourceNone)}, "a", 2},
	} {
		s := survivingStore(t, Config{})
		s.settle(tc.regions...)
		if s.keys() != tc.keys || len(s.groups) != tc.groups {
			t.Errorf("%v: %s", tc.regions, s.state())
		}
		for _, r := range s.All() {
			if _, err := r.TryRead(&regionpb.ReadRequest{Rev: 299, Span: r.Descriptor().Span}); !errors.Is(err, regionpb.ErrorOf(regionpb.Compacted)) {
				t.Errorf("region %d serves a revision from before its loss: %v", r.ID(), err)
			}
		}
	}
}

// Only an operator may decide that a region starts empty.
func TestRecoveryWithoutSourceBuildsNothing(t *testing.T) {
	s := newTestStore(t, Config{})
	into := recovered(whole, recoveredID, pdpb.SourceComplete)
	s.settle(into)
	got, err := s.Inspect([]pdpb.Descriptor{into}, []pdpb.RegionRecovery{{Region: into.ID, Epoch: into.Epoch}})
	if s.must(err); len(s.groups) > 0 || len(got) != 1 || got[0] != (pdpb.Survivor{Region: into.ID}) {
		t.Fatalf("%s, inspected as %+v", s.state(), got)
	}
	s.settle(recovered(into, recoveredID+1, pdpb.SourceNone))
	if s.Served(recoveredID+1) == nil {
		t.Errorf("no empty region: %s", s.state())
	}
}
