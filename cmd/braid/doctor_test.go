package main

import (
	"context"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

type fixedSurvey struct {
	doctorpb.UnimplementedDoctorServer
	survey *doctorpb.Survey
}

func (f fixedSurvey) Examine(context.Context, *doctorpb.ExamineRequest) (*doctorpb.Survey, error) {
	return f.survey, nil
}

func serveSurvey(t *testing.T, cluster uint64, members ...*doctorpb.Member) (url string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	doctorpb.RegisterDoctorServer(server, fixedSurvey{survey: &doctorpb.Survey{ClusterId: cluster, Members: members}})
	go server.Serve(l)
	t.Cleanup(server.Stop)
	return "http://" + l.Addr().String()
}

func TestDoctorCommand(t *testing.T) {
	up := &doctorpb.Member{Id: 1, Name: "n1", Report: &doctorpb.NodeReport{Serving: true, Version: "0.6.0"}}
	stalled := &doctorpb.Member{Id: 2, Report: &doctorpb.NodeReport{Serving: true, Disk: &doctorpb.Disk{Stalled: true, WaitSeconds: 9}}}
	silentAt := func(url string) *doctorpb.Member {
		return &doctorpb.Member{Id: 2, Name: "n2", ClientUrls: []string{url}}
	}
	for _, tc := range []struct {
		endpoints, format, want string
		status                  int
	}{
		{serveSurvey(t, 1, up), "table", "No findings.", 0},
		{serveSurvey(t, 1, up), "table", " 0.6.0\n", 0},
		{serveSurvey(t, 1, up), "json", `"findings": []`, 0},
		{serveSurvey(t, 1, up, silentAt(serveSurvey(t, 1, stalled))), "table", "CRITICAL disk-stalled (disk): the disk of n2", 4},
		{serveSurvey(t, 1, up, silentAt(serveSurvey(t, 2, stalled))), "json", `"code": "node-down"`, 3},
		{serveSurvey(t, 1, up) + "," + serveSurvey(t, 2, up), "table", "different clusters", 1},
	} {
		var out strings.Builder
		status := runCommand([]string{"doctor", "--command-timeout=3m", "--endpoints", tc.endpoints, "-o", tc.format}, &out, &out)
		if status != tc.status || !strings.Contains(out.String(), tc.want) {
			t.Errorf("got status %d, want %d and %q:\n%s", status, tc.status, tc.want, &out)
		}
	}
}
