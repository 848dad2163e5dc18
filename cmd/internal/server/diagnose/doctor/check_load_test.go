package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode"

	"braid/cmd/internal/rpc/adminpb"
	pb "braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// flooded serves 1,000 requests per second, and writes wait on n2 and n4.
func flooded() fixture {
	s := healthy()
	s.each(func(r *pb.NodeReport) { r.Overload = &pb.Overload{} })
	s.node(1).Scheduler, s.replica(3, 3).Load = &adminpb.SchedulerStatusResponse{RegionReplicas: 3}, 1000
	s.node(2).Overload = &pb.Overload{Waiting: 10, Prefix: []byte("/a/"), WaitSeconds: 0.6}
	s.node(4).Overload = &pb.Overload{Waiting: 900, Prefix: []byte("/registry/events/"), WaitSeconds: 2}
	return s
}

// text returns the finding with a code, or "".
func (s fixture) text(code string) string {
	findings := Diagnose(s.Survey).Findings
	if i := slices.IndexFunc(findings, func(f Finding) bool { return f.Code == code }); i >= 0 {
		return fmt.Sprint(findings[i])
	}
	return ""
}

func TestOverloaded(t *testing.T) {
	const helps = "More nodes should help"
	prefix := func(p string) func(fixture) { return func(s fixture) { s.node(4).Overload.Prefix = []byte(p) } }
	key := func(k *pb.KeyLoad) func(fixture) { return func(s fixture) { s.node(3).HotKeys = []*pb.KeyLoad{k} } }
	spot := func(load float64) func(fixture) {
		return func(s fixture) {
			s.node(1).Scheduler.HotSpots = []*adminpb.HotSpot{{Region: 3, Reason: "an append point", Load: load}}
		}
	}
	operator := func(reason, result string) func(fixture) {
		return func(s fixture) {
			s.node(1).Scheduler.Operators = []*adminpb.Operator{{Kind: "split", Reason: reason, Result: result}}
		}
	}
	for _, tc := range []struct {
		name, want, not string
		change          func(fixture)
	}{
		{"longest queue", `most of all by writes to prefix "/registry/events/"`, "unknown", func(fixture) {}},
		{"each node", `n2 has 10 waiting writes; those to prefix "/a/" wait 600ms`, "n1 has", func(fixture) {}},
		{"short waits", "", "overloaded", func(s fixture) { s.node(2).Overload.WaitSeconds, s.node(4).Overload.WaitSeconds = 0.4, 0.4 }},
		{"short waits with refusals", "wait 100ms; it refused 70 requests", "n4 has", func(s fixture) {
			s.node(2).Overload.WaitSeconds, s.node(2).Overload.Refused = 0.1, 70
			s.node(4).Overload = &pb.Overload{Refused: 70} // its writes wait for a region without a quorum
		}},
		{"one refusal", "", "overloaded", func(s fixture) {
			s.node(2).Overload, s.node(4).Overload = nil, &pb.Overload{Waiting: 3, Refused: 1}
		}},
		{"waits not reported", "the waits on 1 node are unknown", "n5 has", func(s fixture) { s.node(5).Overload = nil }},
		{"no slash", "by writes to keys without a slash", `""`, prefix("")},
		{"leases", "by writes to leases", "(leases)", prefix("(leases)")},
		{"control characters", `prefix "\x1b[2J\n\xff\u202e\"/"`, "\x1b", prefix("\x1b[2J\n\xff\u202e\"/")},
		{"room to spread", helps, "spreading", func(fixture) {}},
		{"single group", "braid pd convert multi-group", helps, func(s fixture) { s.SingleGroup, s.Pd = true, nil }},
		{"pause", "would not help while the scheduler is paused", helps, func(s fixture) { s.node(1).Scheduler.Paused = true }},
		{"silent scheduler", "It is unknown whether", helps, func(s fixture) { s.node(1).Scheduler = nil }},
		{"dead node", "Bring back", helps, func(s fixture) { s.kill(5) }},
		{"as many replicas as nodes", "up to 5 replicas, so more nodes help only beyond that: add at least 1 node,", helps, func(s fixture) { s.node(1).Scheduler.RegionReplicas = 5 }},
		{"more replicas than nodes", "add at least 3 nodes", helps, func(s fixture) { s.node(1).Scheduler.RegionReplicas = 7 }},
		{"hot key", `would not help: no split can spread the writes to key "m"`, helps, key(&pb.KeyLoad{Key: []byte("m"), Writes: 400})},
		{"warm key", helps, "would not", key(&pb.KeyLoad{Key: []byte("m"), Writes: 100})},
		{"polled key", helps, "would not", key(&pb.KeyLoad{Key: []byte("m"), Reads: 900})},
		{"append point", `would not help: region 3 ["m", end) cannot be split because of an append point`, helps, spot(900)},
		{"minor append point", helps, "would not", spot(100)},
		{"balancing", "the scheduler is spreading the load now", "would not", operator("leader load", "")},
		{"finished balancing", helps, "spreading", operator("load", "done")},
		{"repair", helps, "spreading", operator("repair", "")},
	} {
		s := flooded()
		tc.change(s)
		got := s.text("overloaded")
		if !strings.Contains(got, tc.want) || strings.Contains(got, tc.not) || strings.ContainsFunc(got, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Errorf("%s: got %q, want %q without %q", tc.name, got, tc.want, tc.not)
		}
	}
}

func TestTimingsOfABusyNode(t *testing.T) {
	for _, tc := range []struct {
		cpus, used, wait float64
		doubt            string
	}{
		{2, 1, 0, ""},
		{0, 1, 0, ""}, // the release reports no limit
		{2, 1.9, 0, "n2 uses 95% of its CPU"},
		{2, 1, 1, "n2 is overloaded"},
	} {
		s := healthy()
		r := s.node(2)
		r.Cpus, r.Observed, r.Overload = tc.cpus, &pb.Activity{Seconds: 2, CpuSeconds: 2 * tc.used}, &pb.Overload{WaitSeconds: tc.wait}
		r.Recent.SyncSeconds, r.Storage.WriteStalled, s.node(1).Reachable = 10, true, []uint64{1, 3, 4, 5}
		for _, code := range []string{"slow-disk", "write-stall", "partition"} {
			if got := s.text(code); got == "" || !strings.Contains(got, tc.doubt) || strings.Contains(got, "for the CPU") != (tc.doubt != "") {
				t.Errorf("%s with %+v: got %q", code, tc, got)
			}
		}
	}
}
