package doctor

import (
	"fmt"
	"slices"
	"testing"

	pb "braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

func TestOneFindingForFullQuotas(t *testing.T) {
	noSpace := func(member uint64) *pb.Alarm { return &pb.Alarm{Member: member, Type: "NOSPACE"} }
	for _, tc := range []struct {
		name   string
		used   []uint64 // of 100, by member
		alarms []*pb.Alarm
		want   []string
	}{
		{"room", []uint64{84}, nil, nil},
		{"one near", []uint64{90, 10}, nil, []string{`n1: n1 is near its storage quota ["near the storage quota: n1; n1 holds 90 B of 100 B"]`}},
		{"over without an alarm", []uint64{101, 120, 90}, nil, []string{
			`: 2 members are over their storage quotas ["over the storage quota: n1, n2; n2 holds 120 B of 100 B" "near the storage quota: n3; n3 holds 90 B of 100 B"]`,
		}},
		{"alarms", []uint64{101, 99, 102}, []*pb.Alarm{noSpace(2), noSpace(1)}, []string{
			`: the NOSPACE alarm is raised: writes are refused ["raised for n1, n2" "over the storage quota: n1, n3; n3 holds 102 B of 100 B" "near the storage quota: n2; n2 holds 99 B of 100 B"]`,
		}},
		{"three causes", []uint64{90}, []*pb.Alarm{noSpace(2), {Member: 3, Type: "CORRUPT"}}, []string{
			`n2: the NOSPACE alarm is raised: writes are refused ["raised for n2"]`,
			`n3: the CORRUPT alarm is raised: writes are refused ["raised for n3"]`,
			`n1: n1 is near its storage quota ["near the storage quota: n1; n1 holds 90 B of 100 B"]`,
		}},
	} {
		s := healthy()
		s.each(func(r *pb.NodeReport) { r.Alarms = tc.alarms })
		for i, used := range tc.used {
			s.Members[i].Report.Storage = &pb.Storage{LogicalBytes: used, QuotaBytes: 100}
		}
		var got []string
		for _, f := range Diagnose(s.Survey).Findings {
			got = append(got, fmt.Sprintf("%s: %s %q", f.Node, f.Summary, f.Evidence))
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s:\n got %v\nwant %v", tc.name, got, tc.want)
		}
	}
}
