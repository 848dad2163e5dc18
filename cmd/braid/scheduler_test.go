package main

import (
	"io"
	"strings"
	"testing"

	"braid/cmd/internal/rpc/adminpb"
)

func TestSchedulerOutput(t *testing.T) {
	n := storeNames{1: "n1", 2: "n2"}
	used := &adminpb.Utilization{Cpu: 0.5, Disk: 0.75, Link: 0.25, UnderPressure: true}
	st := &adminpb.SchedulerStatusResponse{
		Paused:    true,
		Operators: []*adminpb.Operator{{Kind: "move", Region: 7, FromStore: 1, ToStore: 2, Reason: "repair", AgeSeconds: 3, Waiting: "copying data"}},
		Stores:    []*adminpb.StoreLoad{{Id: 1, Zone: "a", State: "lost", DiskShare: 0.5, Bytes: 1 << 20, Leaders: 2, ReplicaLoad: 30, LeaderLoad: 10}, {Id: 2, ClientLoad: new(70.0), Utilization: used}},
		HotSpots:  []*adminpb.HotSpot{{Region: 7, Reason: "a single hot key", Key: []byte("k"), Load: 900}},
	}
	x := &adminpb.ExplainRegionResponse{Region: 7, EndKey: []byte("m"), VoterStores: []uint64{1, 2}, LeaderStore: 2, Reasons: []string{"why"}}
	operators := func(w io.Writer, format string) error { return printOperators(w, format, st, n) }
	status := func(w io.Writer, format string) error { return printScheduler(w, format, st, n) }
	explain := func(w io.Writer, format string) error { return printExplanation(w, format, x, n) }
	for _, c := range []struct {
		show         func(io.Writer, string) error
		format, want string
	}{
		{operators, "", "region 7 move n1 to n2 repair 3s copying data the scheduler is paused"},
		{operators, "json", `"kind": "move", "region": 7, "fromStore": 1, "fromStoreHex": "1", "fromStoreName": "n1", "toStore": 2`},
		{status, "", "n1 a lost 50% 1.0 MiB 2 30/s 10/s - - - n2"},
		{status, "", "n2 - - 0 B 0 0/s 0/s 70/s disk:75% true"},
		{status, "json", `"utilization": { "cpu": 0.5, "disk": 0.75, "link": 0.25, "worker": 0, "underPressure": true }`},
		{status, "json", `"clientLoad": 70`},
		{status, "", `900 requests/s and is not split because of a single hot key: "k"`},
		{status, "json", `"bytes": 1048576, "leaders": 2, "replicaLoad": 30, "leaderLoad": 10`},
		{explain, "", `region 7 [-inf, "m") on n1, n2 (leader)`},
		{explain, "json", `"voterStores": [ 1, 2 ], "voterStoresHex": [ "1", "2" ], "voterStoresNames": [ "n1", "n2" ], "leaderStore": 2`},
	} {
		var b strings.Builder
		if err := c.show(&b, c.format); err != nil || !strings.Contains(strings.Join(strings.Fields(b.String()), " "), c.want) {
			t.Errorf("want %s, got %v:\n%s", c.want, err, &b)
		}
	}
}
