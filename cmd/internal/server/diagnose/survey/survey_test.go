package survey

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/region/load"
)

func loadCell(start, end string, rate uint64) cell {
	return cell{mvcc.Span{Start: []byte(start), End: []byte(end)}, rate * uint64(Period.Seconds())}
}

func TestHistoryFollowsKeys(t *testing.T) {
	var r recorder
	var origin time.Time
	r.add(origin, Counters{}, nil, nil)
	r.add(origin.Add(Period), Counters{}, []cell{loadCell("c", "", 10)}, &doctorpb.Requests{Failed: 1})
	r.add(origin.Add(3*Period), Counters{}, []cell{loadCell("", "c", 100), loadCell("c", "d", 1), loadCell("d", "m", 2), loadCell("m", "x", 4), loadCell("x", "", 100)}, &doctorpb.Requests{Failed: 3})
	h, err := r.history(&doctorpb.HistoryRequest{StartKeys: [][]byte{[]byte("c"), []byte("m")}, EndKey: []byte("x")})
	if err != nil {
		t.Fatal(err)
	}
	want := [][]float32{{3, 4}, nil, {5, 5}}
	if !slices.EqualFunc(h.Periods, want, func(p *doctorpb.History_Period, want []float32) bool { return slices.Equal(p.Load, want) }) {
		t.Errorf("got %v, want %v", h, want)
	}
	if !slices.EqualFunc(h.Requests.Periods, []uint32{3, 0, 1}, func(r *doctorpb.Requests, want uint32) bool { return r.Failed == want }) {
		t.Errorf("got the requests %v", h.Requests)
	}
}

func TestRecorderIsBounded(t *testing.T) {
	var r recorder
	var now time.Time
	for i := range 2 * periodsMax {
		now = now.Add(Period)
		r.add(now, Counters{CompactRevision: int64(min(i, 2*periodsMax-11))}, nil, nil)
	}
	oldest, compacted := r.recent()
	if len(r.periods) != periodsMax || now.Sub(oldest.at) != 30*time.Second || now.Sub(compacted.at) != 10*Period {
		t.Errorf("%d periods, readings of %v, compacted %v ago", len(r.periods), now.Sub(oldest.at), now.Sub(compacted.at))
	}

	cells := make([]cell, 10_000)
	for i := range cells {
		cells[i] = cell{mvcc.Key(fmt.Appendf(nil, "%05d", i)), 1}
	}
	cells[777].requests = 1001
	cells = coarsen(cells)
	var sum uint64
	for _, c := range cells {
		sum += c.requests
	}
	if len(cells) > 2*exactCells || sum != 11_000 || string(cells[0].span.Start) != "00777" || cells[0].requests != 1001 {
		t.Errorf("%d cells with %d requests, the first %v", len(cells), sum, cells[0])
	}
}

func TestMissedAuthEnable(t *testing.T) {
	for name, tc := range map[string]struct {
		enabled bool
		peer    uint64
		want    bool
	}{
		"off everywhere":                 {false, 0, false},
		"the node missed auth enable":    {false, 6, true},
		"the peer missed auth disable":   {false, 4, false},
		"the node missed another change": {true, 6, false},
	} {
		if got := missedAuthEnable(tc.enabled, 5, map[raftid.StoreID]*doctorpb.NodeReport{1: {}, 2: {AuthFence: tc.peer}}); got != tc.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestHotKeyAmongMany(t *testing.T) {
	var c keyCounter
	for i := range 20_000 {
		if c.add(access{load.Read, fmt.Sprint(i)}); i >= 10_000 && i%2 == 0 {
			c.add(access{load.Write, "hot"})
		}
	}
	if k := c.busiest(sampleStride)[0]; string(k.Key) != "hot" || k.Writes < 4900 || k.Writes > 5000 || len(c.counts) > countedMax {
		t.Errorf("the busiest of %d is %v", len(c.counts), k)
	}
}
