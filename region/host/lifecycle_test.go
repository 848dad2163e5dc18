package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"braid/internal/testonly/mutant"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region"
	"braid/region/regionpb"
)

// whole is a bootstrap region with every key.
var whole = pdpb.Descriptor{ID: parentID, Epoch: 1, Incarnation: 1, StartIndex: 10, StartTerm: 1,
	Peers: []pdpb.Peer{{Replica: 1, Store: 1}, {Replica: 2, Store: localStore}, {Replica: 3, Store: 3}}}

func halves() (left, right pdpb.Descriptor) { return whole.Split([]byte("m"), childID, 21, leaderTerm) }

// departed is d after its local replica was removed.
func departed(d pdpb.Descriptor) pdpb.Descriptor {
	d.Epoch, d.NextReplica = d.Epoch+3, d.NextReplicaID()
	d.Peers = slices.DeleteFunc(slices.Clone(d.Peers), func(p pdpb.Peer) bool { return p.Store == localStore })
	return d
}

// returned is d after its local replica was removed and a new one was added.
func returned(d pdpb.Descriptor) pdpb.Descriptor {
	d = departed(d)
	d.Peers = append(d.Peers, pdpb.Peer{Replica: d.NextReplica, Store: localStore, Role: pdpb.Learner})
	d.Epoch++
	d.NextReplica++
	return d
}

// fill creates the whole region with a key in each half.
func (s *testStore) fill() {
	s.settle(whole)
	s.install(whole, "az")
}

// state lists the replicas as region/id, with "?" if uninitialized, and then the engine's keys.
func (s *testStore) state() (out string) {
	subscribed := 0
	for _, r := range s.All() {
		out += fmt.Sprintf("%d/%d", r.ID(), r.Self())
		if r.Initialized() {
			subscribed++
		} else {
			out += "?"
		}
		out += " "
	}
	if subscribed != len(s.subscribed) || len(s.All()) != len(s.groups) {
		out += "(leaked group or subscription) "
	}
	for id := range s.engine.Store.Positions() {
		if id != restoreUsedKey && s.Get(pdpb.RegionID(id&^progressBit)) == nil {
			out += "(leaked position) "
		}
	}
	return out + "[" + s.keys() + "]"
}

// Each scenario must end in its state, and in another one when its rule is disabled.
func TestLifecycle(t *testing.T) {
	left, right := halves()
	restore := func(s *testStore) {
		s.base.Restored = &Restored{Revision: 200}
		s.putKeys(s.engine.Store, "az")
		s.crash()
	}
	for _, c := range []struct {
		name, want string
		mutant     string
		run        func(s *testStore)
	}{
		{"G4 a moved bootstrap region waits for a snapshot", "5/4? []", "emptychild", func(s *testStore) {
			s.settle(returned(whole))
		}},
		{"G4 a child does not wait for a remote parent", "6/2? []", "emptychild", func(s *testStore) {
			s.settle(departed(left), right)
		}},
		{"G4 a child waits for a local parent", "5/2 6/2 [az]", "", func(s *testStore) {
			s.fill()
			s.settle(left, right)
			s.settle(s.split())
		}},
		{"G4 a child outlives a parent that never split", "6/2? []", "", func(s *testStore) {
			s.fill()
			s.settle(departed(left), right)
		}},
		{"G4 restored data stays in bootstrap regions", "5/2 [az]", "", func(s *testStore) {
			restore(s)
			s.settle(whole)
		}},
		{"G4 partly discarded restored data is not used", "5/2? [a]", "reuserestored", func(s *testStore) {
			restore(s)
			s.settle(left, departed(right))
			s.crash()
			s.settle(whole)
		}},
		{"X1 an old directory spares a child", "5/2 6/2 [az]", "destroyunlisted", func(s *testStore) {
			s.fill()
			s.split()
			s.settle(whole)
		}},
		{"X1 an old directory spares a learner", "5/4 [az]", "destroyunlisted", func(s *testStore) {
			s.settle(returned(whole))
			s.install(returned(whole), "az")
			s.settle(departed(whole))
		}},
		{"X1 a child is removed before it has started", "5/2 [a]", "", func(s *testStore) {
			s.fill()
			s.split()
			s.settle(left, departed(right))
		}},
		{"X1 a replica that applied its removal does not restart", "[]", "ignoretombstones", func(s *testStore) {
			s.fill()
			pos, b := s.Get(parentID).Applied(), s.engine.NewBatch()
			pos.Descriptor = departed(whole)
			s.must(errors.Join(b.SetPosition(parentID, pos.Append(nil)), b.Commit(), b.Close(), s.Flush()))
			s.crash()
			s.settle(whole)
		}},
		{"X2 a crash before the tombstone keeps the data", "5/2 [az]", "discardfirst", func(s *testStore) {
			s.fill()
			s.reconcile(departed(whole))
			s.discard()
			s.crash()
			s.settle(whole)
		}},
		{"X2 a crash after the tombstone finishes the removal", "[]", "ignoretombstones", func(s *testStore) {
			s.fill()
			s.reconcile(departed(whole))
			s.discard()
			s.disk.Flush(-1)
			s.crash()
			s.settle(whole)
		}},
		{"X2 a child keeps its state when its parent's log goes", "6/2 [z]", "tombstoneunflushed", func(s *testStore) {
			s.fill()
			s.settle(s.split())
			s.reconcile(departed(left), right)
			s.discard()
			s.disk.Flush(-1)
			s.crash()
			s.settle(departed(left), right)
		}},
		{"X2 a narrower snapshot frees the rest", "5/2 [b]", "", func(s *testStore) {
			s.fill()
			s.install(left, "b")
			s.settle(left, departed(right))
		}},
		{"X2 a restart frees the rest", "5/2 [b]", "nosweep", func(s *testStore) {
			s.fill()
			s.install(left, "b")
			s.crash()
			s.settle(left, departed(right))
		}},
		{"X3 a returning region waits for the discard", "5/4 [by]", "nodiscardclaim", func(s *testStore) {
			s.fill()
			if s.reconcile(returned(whole)); s.Get(parentID) == nil {
				s.settle(returned(whole))
			}
			s.install(returned(whole), "by")
			s.settle(returned(whole))
			s.crash()
		}},
		{"X3 a replayed split respects a tombstone", "5/2 [a]", "ignoretombstones", func(s *testStore) {
			s.settle(left, right)
			s.settle(left, departed(right))
			s.crash()
			s.fill()
			s.settle(s.split())
		}},
		{"X3 an old parent does not overlap its child", "6/2 [z]", "", func(s *testStore) {
			s.settle(left, right)
			s.install(right, "z")
			s.crash()
			s.settle(whole)
		}},
		{"X3 a removed replica installs no snapshot", "[]", "", func(s *testStore) {
			s.fill()
			staged := s.stage(whole, "by")
			s.settle(departed(whole))
			if err := staged.Sink.Install(); !errors.Is(err, errNotOwned) {
				s.t.Errorf("Install = %v", err)
			}
		}},
		{"X3 a discard waits for MVCC GC", "[]", "", func(s *testStore) {
			s.fill()
			s.engine.meanwhile = func() {
				s.reconcile(departed(whole))
				s.discard()
				s.disk.Flush(-1)
				s.discard()
			}
			s.collect()
			s.settle()
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			mutant.Compare(t, c.mutant, func(t *testing.T, mutated bool) {
				s := newTestStore(t, Config{})
				c.run(s)
				if got := s.state(); !mutated && got != c.want {
					t.Errorf("got %s, want %s", got, c.want)
				} else if mutated && got == c.want {
					t.Error("the mutant was not detected")
				}
			})
		})
	}
}

// collect records compaction revision 150 in the parent and runs MVCC GC once.
func (s *testStore) collect() {
	expired, cancel := context.WithTimeout(s.t.Context(), 0)
	defer cancel()
	_, err := s.Get(parentID).recordFloor(expired, 150)
	s.must(err)
	s.turn(parentID, raftstore.Input{})
	s.Expedite(150)
	_, _, err = s.Collect(s.t.Context(), 150, 0)
	s.must(err)
}

// A collection that overlaps a snapshot does not count (R3).
func TestSnapshotResetsGC(t *testing.T) {
	s := newTestStore(t, Config{})
	s.fill()
	s.engine.meanwhile = func() { s.install(whole, "by") }
	for _, want := range []bool{false, true} {
		s.collect()
		if done, _ := s.Expedite(150); done != want {
			t.Fatalf("collected = %v, want %v", done, want)
		}
	}
	s.install(whole, "cx")
	s.crash()
	if rev, err := s.Get(parentID).Collected(); rev != 0 || err != nil {
		t.Errorf("a new snapshot is collected through %d (%v)", rev, err)
	}
}

// A read whose span is discarded under it fails instead of missing keys (X4).
func TestReadRechecksOwnership(t *testing.T) {
	left, right := halves()
	for code, lose := range map[regionpb.Code]func(*testStore){
		regionpb.Stopped:       func(s *testStore) { s.settle(departed(whole)) },
		regionpb.EpochMismatch: func(s *testStore) { s.split(); s.settle(left, departed(right)) },
	} {
		mutant.Compare(t, "noownerrecheck", func(t *testing.T, mutated bool) {
			s := newTestStore(t, Config{})
			s.fill()
			s.engine.meanwhile = func() { lose(s) }
			resp, err := s.Get(parentID).TryRead(&regionpb.ReadRequest{})
			if mutated && (err != nil || len(resp.KVs) == 2) || !mutated && !errors.Is(err, regionpb.ErrorOf(code)) {
				t.Errorf("%v: got %v, %v", code, resp, err)
			}
		})
	}
}

func TestAnAbandonedCountScansNothing(t *testing.T) {
	s := newTestStore(t, Config{Replica: region.Config{Tallies: region.NewTallies(region.TallyOptions{})}})
	s.fill()
	s.engine.meanwhile = func() { t.Error("the engine was scanned") }
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := s.Get(parentID).Read(ctx, &regionpb.ReadRequest{CountOnly: true}); !errors.Is(err, context.Canceled) {
		t.Errorf("Read returned %v", err)
	}
	if _, err := s.Get(parentID).TryRead(&regionpb.ReadRequest{CountOnly: true, Done: ctx.Done()}); !errors.Is(err, regionpb.ErrorOf(regionpb.Abandoned)) {
		t.Errorf("TryRead returned %v", err)
	}
}

// A count that overlaps a removal leaves nothing in the key count cache for the next replica (X4).
func TestCountAfterReturn(t *testing.T) {
	s := newTestStore(t, Config{Replica: region.Config{Tallies: region.NewTallies(region.TallyOptions{Worth: 1})}})
	s.fill()
	s.engine.meanwhile = func() { s.settle(returned(whole)) } // the scan that fills the cache
	count := &regionpb.ReadRequest{CountOnly: true}
	var err error
	for i := 0; i < 5 && err == nil; i++ {
		_, err = s.Get(parentID).TryRead(count)
	}
	if !errors.Is(err, region.ErrStopped) {
		t.Fatalf("the overlapping count returned %v", err)
	}
	s.install(returned(whole), "az")
	if resp, err := s.Get(parentID).TryRead(count); err != nil || resp.Count != 2 {
		t.Errorf("got %v, %v, want 2 keys", resp, err)
	}
}
