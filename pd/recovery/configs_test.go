package recovery

import (
	"errors"
	"reflect"
	"testing"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
)

func TestConfigsAreThoseOfReplicasWithState(t *testing.T) {
	groups := map[raftid.GroupID]raftstore.GroupStatus{
		2: {Voters: []uint64{1, 2, 3}, Outgoing: []uint64{1, 2}, ConfIndex: 7},
		3: {Voters: []uint64{3}, Leading: true},
		4: {Uninitialized: true},
	}
	got := Configs([]pdpb.Survivor{{Region: 2}, {Region: 3, Leading: true}, {Region: 4}, {Region: 5}}, func(id raftid.GroupID) (raftstore.GroupStatus, bool) {
		st, ok := groups[id]
		return st, ok
	})
	want := []pdpb.RaftConfig{{Region: 2, Voters: []uint64{1, 2, 3}, Outgoing: []uint64{1, 2}, Index: 7}, {Region: 3, Voters: []uint64{3}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The directory has voters 1, 2 and 3, and learner 4. Member 1 is lost, so the directory always shows a quorum.
func TestSelectCountsNewestRaftConfig(t *testing.T) {
	follows := func(index uint64, voters []uint64, outgoing ...uint64) pdpb.Inspection {
		in := holds(pdpb.Survivor{Region: 2, Holder: 2})
		in.Configs = []pdpb.RaftConfig{{Region: 2, Voters: voters, Outgoing: outgoing, Index: index}}
		return in
	}
	all, moved := []uint64{1, 2, 3}, []uint64{1, 2, 4}
	current, stillJoint := follows(20, all), follows(19, all, 1, 2)
	older := holds(pdpb.Survivor{Region: 2, Holder: 2})
	leads := func(in pdpb.Inspection) pdpb.Inspection {
		in.Survivors = []pdpb.Survivor{{Region: 2, Holder: 2, Leading: true}}
		return in
	}
	for _, tc := range []struct {
		name string
		in   responses
		want string
	}{
		{"all agree", responses{2: current, 3: current, 4: current}, "wait"},
		{"older members", responses{2: older, 3: older, 4: older}, "wait"},
		{"Raft is behind the directory", responses{2: stillJoint, 3: stillJoint, 4: stillJoint}, "replace"},
		{"one voter is behind", responses{2: stillJoint, 3: current, 4: stillJoint}, "wait"},
		{"one voter is ahead", responses{2: current, 3: follows(21, []uint64{1, 2}, all...), 4: current}, "replace"},
		{"joint with a quorum", responses{2: follows(21, moved, all...), 3: current, 4: current}, "wait"},
		{"the promoted learner has no state", responses{2: follows(21, moved, all...), 3: current, 4: {}}, "replace"},
		{"a removed voter", responses{2: follows(9, []uint64{1, 2, 9}), 3: older, 4: {}}, "replace"},
		{"only the learner is current", responses{2: stillJoint, 3: stillJoint, 4: current}, "wait"},
		{"a leader", responses{2: leads(current), 3: stillJoint, 4: stillJoint}, "keep"},
		{"an older leader", responses{2: leads(older), 3: stillJoint, 4: stillJoint}, "keep"},
		{"a leader with silent followers", responses{2: leads(current)}, "keep"},
		{"a leader without a quorum", responses{2: leads(follows(21, []uint64{1, 2}, all...)), 3: current, 4: current}, "replace"},
		{"the lost member is back and leads", responses{1: leads(current), 2: stillJoint, 3: stillJoint}, "keep"},
	} {
		dir := directory()
		dir.Regions = dir.Regions[:1]
		dir.Regions[0].Peers = append(dir.Regions[0].Peers, pdpb.Peer{Replica: 4, Store: 4, Role: pdpb.Learner})
		dir.Cluster.Members[0].Leaving = true
		r, err := NewRound(dir, []raftid.StoreID{1})
		if err != nil {
			t.Fatal(err)
		}
		got := "keep"
		switch read, err := r.Select(tc.in); {
		case errors.Is(err, ErrWait):
			got = "wait"
		case err != nil:
			t.Fatalf("%s: %v", tc.name, err)
		case len(read.Recovery.Regions) > 0:
			got = "replace"
		}
		if got != tc.want {
			t.Errorf("%s: %s, want %s", tc.name, got, tc.want)
		}
	}
}
