package compare

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/tools/cluster"
)

func TestMissingMetricsAreUnknown(t *testing.T) {
	const syncs = "etcd_disk_wal_fsync_duration_seconds_count 7\n"
	s := &servers{state: &cluster.State{}}
	for _, page := range []string{
		syncs + sentMessages + `{kind="frames"} 1` + "\n" + sentMessages + `{kind="request"} 2` + "\nbraid_raftstore_transport_dials_total 0\n",
		syncs,
		sentMessages + " many\n",
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, page) // the samples show a failure
		}))
		defer node.Close()
		s.state.Nodes = append(s.state.Nodes, cluster.Node{Client: node.URL})
	}
	var notes []string
	s.note = func(line string) { notes = append(notes, line) }
	samples := s.sampleCounts(t.Context())
	for i, want := range []Counts{{countSyncs: 7, countMessages: 3, countFrames: 1, countConnections: 0}, {countSyncs: 7}, {}} {
		if !maps.Equal(samples[i].totals, want) {
			t.Errorf("node %d: got %v, want %v", i, samples[i].totals, want)
		}
	}
	if len(notes) != 1 || !strings.Contains(notes[0], "many") {
		t.Errorf("notes: %q", notes)
	}
}

func TestRatesNeedEveryNodeTwice(t *testing.T) {
	at := func(second int64, totals Counts) countSample { return countSample{time.Unix(second, 0), totals} }
	before := []countSample{
		at(0, Counts{countSyncs: 10, countConnections: 5, countMessages: 1, countEntries: 1}),
		at(1, Counts{countSyncs: 20, countConnections: 5, countMessages: 1}),
	}
	after := []countSample{
		at(10, Counts{countSyncs: 110, countConnections: 5, countEntries: 2}),
		at(5, Counts{countSyncs: 40, countConnections: 5, countMessages: 2, countEntries: 2}),
	}
	if got, want := countsPerSecond(before, after), (Counts{countSyncs: 15, countConnections: 0}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestLayoutCountsEachPeerOnce(t *testing.T) {
	on := func(a, b, c uint64) *adminpb.Region {
		return &adminpb.Region{Peers: []*adminpb.Peer{{Store: a}, {Store: b}, {Store: c}}}
	}
	// Store 3 has four peers, and the others two.
	if got := layoutOf([]*adminpb.Region{on(1, 2, 3), on(3, 2, 1), on(3, 4, 5)}); *got != (ScaleLayout{Regions: 3, VotingNodes: 5, PeersPerNode: 2.4}) {
		t.Errorf("got %+v", *got)
	}
}

func TestScaleReportHasOnlyItsLoads(t *testing.T) {
	put := tableRow(loadPut, Multi, 3, 100)
	put.Result.CountsPerRequest = Counts{countMessages: 0.25, countConnections: 0}
	idle := ScaleIdle{System: Multi, Nodes: 21, Cores: 0.002, PerSecond: Counts{countMessages: 40}}
	for _, tc := range []struct {
		report       ScaleReport
		want, absent string
	}{
		{ScaleReport{Loads: ScaleLoads{loadPut}, Table: []ScaleRow{put}}, "0.250 unknown unknown 0 unknown", "gets"},
		{ScaleReport{Loads: ScaleLoads{loadIdle}, Idle: []ScaleIdle{idle}}, "braid, 21 nodes 2.0 ms 40.0 unknown", "put"},
	} {
		if text := reportText(t, &tc.report); !strings.Contains(text, tc.want) || strings.Contains(text, tc.absent) {
			t.Errorf("want %q and no %q in:\n%s", tc.want, tc.absent, text)
		}
	}
}
