package recovery

import (
	"fmt"
	"strings"
	"testing"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
)

func group(id pdpb.RegionID, span mvcc.Span, stores ...raftid.StoreID) pdpb.Descriptor {
	d := pdpb.Descriptor{ID: id, Span: span, Epoch: 1}
	for _, s := range stores {
		d.Peers = append(d.Peers, pdpb.Peer{Replica: raftid.ReplicaID(s), Store: s})
	}
	return d
}

// directory has members 1 to 7. Regions 2 and 3 are on 1, 2 and 3, and pd is on the last five.
func directory() *order.Directory {
	c := &pdpb.Cluster{Level: pdpb.LevelRecovery, PD: group(raftid.PDGroup, mvcc.Span{}, 3, 4, 5, 6, 7)}
	for id := raftid.StoreID(1); id <= 7; id++ {
		c.Members = append(c.Members, pdpb.Member{Store: pdpb.Store{ID: id, Name: fmt.Sprintf("m%d", uint64(id))}, Started: true})
	}
	return &order.Directory{Mode: pdpb.MultiGroup, Cluster: c, Regions: []pdpb.Descriptor{
		group(2, mvcc.Span{End: []byte("m")}, 1, 2, 3), group(3, mvcc.Span{Start: []byte("m")}, 1, 2, 3),
	}}
}

type responses = map[raftid.StoreID]pdpb.Inspection

// plan runs a round in which pd is at item 10 of each region, retains items from 8, and is at revision 99.
func plan(lost []raftid.StoreID, in responses) (*Plan, error) {
	r, err := NewRound(directory(), lost)
	if err != nil {
		return nil, err
	}
	read, err := r.Select(in)
	if err != nil {
		return nil, err
	}
	positions := &order.Positions{}
	for _, x := range read.Recovery.Regions {
		positions.Regions = append(positions.Regions, order.RegionPosition{Region: x.Region, Newest: 10, Oldest: 8, Last: 99})
	}
	return r.Plan(positions)
}

func holds(list ...pdpb.Survivor) pdpb.Inspection { return pdpb.Inspection{Survivors: list} }

func TestPlans(t *testing.T) {
	complete := func(id pdpb.RegionID) pdpb.Survivor { return pdpb.Survivor{Region: id, Holder: id, Item: 10} }
	leads := func(id pdpb.RegionID) pdpb.Survivor { return pdpb.Survivor{Region: id, Holder: id, Leading: true} }
	at := func(item uint64, lacks pdpb.Lack) pdpb.Survivor {
		return pdpb.Survivor{Region: 2, Holder: 2, Item: item, Lacks: lacks, FirstMissing: 40}
	}
	heard, parent := at(6, pdpb.LacksEntry), at(6, pdpb.LacksEntry)
	heard.HeardItem, heard.HeardRevision, parent.Region = 10, 70, 3
	one, two := []raftid.StoreID{1}, []raftid.StoreID{1, 2}
	for _, tc := range []struct {
		name string
		lost []raftid.StoreID
		in   responses
		want string
	}{
		{"nothing lost", two, responses{3: holds(complete(2), complete(3))}, "r2 complete on 3 0-0; r3 complete on 3 0-0"},
		{"lacks an entry", two, responses{3: holds(heard, complete(3))}, "r2 behind on 3 40-70; r3 complete on 3 0-0"},
		{"lacks a forgotten item", two, responses{3: holds(at(6, pdpb.LacksItem), complete(3))}, "r2 behind on 3 40-99; r3 complete on 3 0-0"},
		{"lacks a retained item", two, responses{3: holds(at(7, pdpb.LacksItem), complete(3))}, `waiting: member "m3" is catching up on region 2`},
		{"still applying", two, responses{3: holds(at(6, pdpb.LacksNothing), complete(3))}, `waiting: member "m3" is catching up on region 2`},
		{"missed a split", two, responses{3: holds(heard, parent)}, "r2 behind on 3 40-70; r3 behind on 3 40-99"},
		{"no state", two, responses{3: holds(complete(2)), 4: {}}, "r2 complete on 3 0-0; r3 none on 4 0-99"},
		{"quarantined", two, responses{3: {Quarantined: []pdpb.RegionID{3}, Survivors: []pdpb.Survivor{complete(2)}}}, `region 3 would lose writes, and member "m3" has a damaged`},
		{"silent survivor", two, responses{4: {}}, `waiting: member "m3" has a replica of region 2 and does not respond`},
		{"quorum kept", one, responses{2: holds(leads(2)), 3: holds(leads(3))}, ""},
		{"electing", one, responses{2: holds(complete(2)), 3: holds(complete(2), leads(3))}, "waiting: region 2 is electing a leader"},
		{"a quorum without state", one, responses{2: {}, 3: holds(complete(2), leads(3))}, "r2 complete on 3 0-0"},
		{"running", two, responses{2: {}, 3: holds(complete(2), complete(3))}, `member "m2" is running`},
		{"reached", two, responses{3: holds(complete(2), complete(3)), 5: {Reaches: one}}, `waiting: member "m5" still reaches member "m1"`},
		{"pd lost", []raftid.StoreID{3, 4, 5}, nil, "the placement group has no quorum"},
		{"unknown", []raftid.StoreID{8}, nil, "member 8 not found"},
	} {
		p, err := plan(tc.lost, tc.in)
		if err != nil {
			if tc.want == "" || !strings.HasPrefix(err.Error(), tc.want) {
				t.Errorf("%s: %v, want %s", tc.name, err, tc.want)
			}
			continue
		}
		var got []string
		for _, r := range p.Regions {
			got = append(got, fmt.Sprintf("r%d %v on %v %d-%d", r.Region, r.Source, r.Store, r.First, r.Last))
		}
		if got := strings.Join(got, "; "); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.name, got, tc.want)
		}
	}
}

func TestLossNamesUnheardMembers(t *testing.T) {
	for lacks, want := range map[uint64]string{6: "[5 7]", 10: "[]"} {
		p, err := plan([]raftid.StoreID{1, 2}, responses{4: {}, 6: {}, 3: holds(
			pdpb.Survivor{Region: 2, Holder: 2, Item: lacks, Lacks: pdpb.LacksEntry}, pdpb.Survivor{Region: 3, Holder: 3, Item: 10},
		)})
		if err != nil || fmt.Sprint(p.Unheard) != want {
			t.Errorf("at item %d: %+v, %v", lacks, p, err)
		}
	}
}

func TestCommandNeedsConsentToThisLoss(t *testing.T) {
	behindAt := func(first mvcc.Revision) *Plan {
		p, err := plan([]raftid.StoreID{1, 2}, responses{3: holds(
			pdpb.Survivor{Region: 2, Holder: 2, Item: 6, Lacks: pdpb.LacksEntry, FirstMissing: first}, pdpb.Survivor{Region: 3, Holder: 3, Item: 10},
		)})
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	shown := behindAt(40)
	if shown.Command(nil) != nil || behindAt(30).Command(shown.Losses()) != nil {
		t.Error("a command loses writes without consent")
	}
	if cmd := behindAt(40).Command(shown.Losses()); cmd == nil || len(cmd.Recovery.Regions) != 2 {
		t.Errorf("the accepted plan gives %v", cmd)
	}
}
