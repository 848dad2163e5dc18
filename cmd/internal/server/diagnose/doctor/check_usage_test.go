package doctor

import (
	"strings"
	"testing"

	pb "braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/usage/usagepb"
)

func TestSpaceFindingsNamePrefixes(t *testing.T) {
	level := func(prefix string, n int64, single bool) *usagepb.Report {
		r := &usagepb.Row{Prefix: []byte(prefix), LiveBytes: n, HistoryBytes: 1, Writes: float64(n), SingleKey: single}
		return &usagepb.Report{Children: []*usagepb.Row{r}, Busiest: r}
	}
	outer, idle := level("/r/", 900, false), level("/r/", 900, false)
	idle.Busiest, idle.Missing = nil, []*usagepb.Range{{}}
	const whole = `the largest prefix is "/r/", with 900 B live and 1 B of history; the busiest prefix is "/r/", with 900 writes and 0 reads a second`
	causes := []func(*pb.NodeReport){
		func(r *pb.NodeReport) { r.Disk.Filling = true },
		func(r *pb.NodeReport) { r.Storage.LogicalBytes, r.Storage.QuotaBytes = 90, 100 },
		func(r *pb.NodeReport) { r.Alarms = []*pb.Alarm{{Member: 2, Type: "NOSPACE"}} },
	}
	for _, tc := range []struct {
		usage         []*usagepb.Report
		failure, want string
	}{
		{[]*usagepb.Report{outer, level("/r/\x1b/", 300, false)}, "", `the largest prefix is "/r/\x1b/", with 300 B live and 1 B of history; the busiest prefix is "/r/\x1b/", with 300 writes and 0 reads a second`},
		{[]*usagepb.Report{outer, level("/r/small/", 9, false)}, "", whole},
		{[]*usagepb.Report{outer, level("/r/key", 300, true)}, "", whole},
		{[]*usagepb.Report{outer, level("/s/t/", 300, false)}, "", whole},
		{[]*usagepb.Report{idle, outer}, "", "1 B of history, apart from unavailable ranges"},
		{nil, "no\nquorum", `the largest prefix is unknown: no\nquorum`},
	} {
		for _, cause := range causes {
			s := healthy()
			s.each(cause)
			s.Usage, s.UsageError = tc.usage, tc.failure
			f := Diagnose(s.Survey).Findings[0]
			if got := strings.Join(f.Evidence, "; "); !LacksSpace(s.Survey) || !strings.HasSuffix(got, tc.want) {
				t.Errorf("%s: got %s, want %s", f.Code, got, tc.want)
			}
			if first := f.Next[0].Command; !strings.HasPrefix(first, "braid usage") {
				t.Errorf("%s: the first step is %q, want braid usage before anything is discarded", f.Code, first)
			}
		}
	}
	s := healthy()
	s.each(func(r *pb.NodeReport) { r.Alarms = []*pb.Alarm{{Member: 2, Type: "CORRUPT"}} })
	if LacksSpace(s.Survey) {
		t.Error("another alarm would start a scan")
	}
}
