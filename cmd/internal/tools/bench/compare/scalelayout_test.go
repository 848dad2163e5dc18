package compare

import (
	"testing"
	"time"

	"braid/cmd/internal/rpc/adminpb"
)

func TestSettlingEndsWithTheLastOperator(t *testing.T) {
	var m settlingMeter
	began := time.Unix(1000, 0)
	for i, s := range []struct {
		started, copied uint64
		running         bool
		revision        int64
	}{
		{0, 0, false, 100},
		{3, 0, true, 200},
		{3, 50, true, 300},
		{1, 20, true, 400}, // PD has a new leader
		{1, 30, false, 500},
		{1, 30, false, 2000},
		{1, 0, false, 4000}, // the run of copies has ended
	} {
		st := &adminpb.SchedulerStatusResponse{OperatorsStarted: s.started, Progress: &adminpb.CopyProgress{BytesCopied: s.copied}}
		if s.running {
			st.Operators = []*adminpb.Operator{{}}
		}
		m.observe(st, s.revision, began.Add(time.Duration(i)*time.Second))
	}
	if want := (Settling{Seconds: 4, Operators: 4, CopiedBytes: 80, RevisionsPerSecond: 100}); m.result != want {
		t.Errorf("got %+v, want %+v", m.result, want)
	}
}
