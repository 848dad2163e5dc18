package pdpb

import (
	"reflect"
	"testing"

	"braid/internal/raftid"
)

func TestInspectionRoundTrip(t *testing.T) {
	want := Inspection{
		Reaches:     []raftid.StoreID{7},
		Survivors:   []Survivor{{Region: 2, Holder: 3, Busy: true, Leading: true, Item: 4, Lacks: LacksEntry, FirstMissing: 5, HeardItem: 6, HeardRevision: 8}},
		Quarantined: []RegionID{9},
		Configs:     []RaftConfig{{Region: 2, Voters: []uint64{1, 2, 3}, Outgoing: []uint64{1, 2}, Index: 10}},
	}
	d := NewDec(AppendInspection(nil, want))
	if got, err := d.Inspection(), d.Done(); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, %v; want %+v", got, err, want)
	}
}
