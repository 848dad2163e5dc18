package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/statuspage"
)

func TestDoctorExaminesStartingNode(t *testing.T) {
	body, err := proto.Marshal(&doctorpb.Survey{Members: []*doctorpb.Member{{Id: 1, Name: "n1", Report: &doctorpb.NodeReport{}}}})
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != statuspage.SurveyPath { // gRPC's preface
			<-t.Context().Done()
		} else if user, password, _ := r.BasicAuth(); user == "root" && password == "pw" {
			w.Write(body)
		}
	}))
	t.Cleanup(server.Close)
	var out strings.Builder
	status := runCommand([]string{"doctor", "--command-timeout=3m", "--user=root:pw", "--endpoints", server.URL}, &out, &out)
	if status != int(exitWarning) || !strings.Contains(out.String(), "node-starting") {
		t.Errorf("got status %d:\n%s", status, &out)
	}
}
