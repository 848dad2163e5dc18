package main

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/rpc/adminpb"
)

// Scripts split the rows at spaces, and were written for release 0.3.
func TestTablesKeepTheirFields(t *testing.T) {
	var regions, stores, scheduler, copying strings.Builder
	peers := []*adminpb.Peer{{Store: 1, Role: adminpb.Peer_VOTER}}
	n := storeNames{1: "n1"}
	err := errors.Join(
		printRegions(&regions, "table", []*adminpb.Region{
			{Id: 2, EndKey: []byte("a b"), LeaderStore: 1, Peers: peers, DiskBytes: 953, Epoch: 1, Term: 5, AppliedIndex: 17, Revision: 40},
			{Id: 3, StartKey: []byte("a b"), LeaderStore: 1, Peers: peers, Epoch: 1},
		}, n),
		printStores(&stores, &adminpb.ClusterStatusResponse{Stores: []*adminpb.StoreStatus{
			{Id: 1, Name: "n1", State: "up", Disk: &adminpb.StoreDisk{LogicalBytes: 953, PhysicalBytes: 1 << 19, AvailableBytes: 3 << 30}},
		}}),
		printScheduler(&scheduler, "table", &adminpb.SchedulerStatusResponse{Stores: []*adminpb.StoreLoad{{Id: 1, State: "up", DiskShare: 0.25, Bytes: 3 << 30}}}, n),
		printScheduler(&copying, "table", &adminpb.SchedulerStatusResponse{Progress: &adminpb.CopyProgress{}, Stores: []*adminpb.StoreLoad{
			{Id: 1, State: "up", DiskShare: 0.25, Bytes: 3 << 30, Incoming: &adminpb.Backlog{Copies: 2, Bytes: 1 << 20}},
		}}, n),
	)
	if err != nil {
		t.Fatal(err)
	}
	for want, table := range map[string]string{
		`2 (first) "a\x20b" n1 n1 953B 1 5 17 40 0 never`: regions.String(),
		`3 "a\x20b" (end) n1 n1 - 1 - - - - -`:            regions.String(),
		"1 n1 up false 0 0 0 - 953 B 512 KiB 3.0 GiB":     stores.String(),
		"n1 - up 25% 3.0 GiB 0 0/s 0/s - - -":             scheduler.String(),
		"n1 - up 25% 3.0 GiB 0 0/s 0/s 2 1.0 MiB - - -":   copying.String(), // newer columns come last
	} {
		if !slices.ContainsFunc(strings.Split(table, "\n"), func(row string) bool { return slices.Equal(strings.Fields(row), strings.Fields(want)) }) {
			t.Errorf("no row has the fields %s in\n%s", want, table)
		}
	}
}

func TestStoreListNamesLastChoices(t *testing.T) {
	st := &adminpb.ClusterStatusResponse{Stores: []*adminpb.StoreStatus{{Id: 1, Name: "n1"}, {Id: 2, Name: "n2", Unfit: true}}}
	var text, asJSON strings.Builder
	if err := errors.Join(printStores(&text, st), printStoresJSON(&asJSON, st)); err != nil {
		t.Fatal(err)
	}
	if got := text.String(); !strings.Contains(got, "\nn2 is a last choice") || strings.Count(got, "last choice") != 1 {
		t.Errorf("the table does not name n2 alone:\n%s", got)
	}
	if got := asJSON.String(); strings.Count(got, `"unfit"`) != 1 {
		t.Errorf("the JSON does not mark one store:\n%s", got)
	}
}
