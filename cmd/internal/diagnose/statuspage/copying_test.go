package statuspage

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"braid/cmd/internal/admin/adminpb"
	"braid/cmd/internal/diagnose/doctor/doctorpb"
)

// filling adds a learner to three regions. It has the data of the first, an empty replica of the second, and none of
// the third.
type filling struct {
	regionCount
	copiesLeft uint64
}

func (f filling) Examine(ctx context.Context, req *doctorpb.ExamineRequest) (*doctorpb.Survey, error) {
	s, err := f.regionCount.Examine(ctx, req)
	for _, g := range s.Regions {
		g.Peers = append(g.Peers, &adminpb.Peer{Store: 2, Role: adminpb.Peer_LEARNER})
	}
	s.Pd = &doctorpb.Group{Id: 100, Peers: []*adminpb.Peer{{Store: 1}}}
	s.Members[0].Report.Replicas = append(s.Members[0].Report.Replicas, &doctorpb.Replica{Group: s.Pd.Id, Leading: true})
	s.Members[0].Report.Scheduler = &adminpb.SchedulerStatusResponse{Progress: &adminpb.CopyProgress{Left: &adminpb.Backlog{Copies: f.copiesLeft}}}
	s.Members = append(s.Members, &doctorpb.Member{Id: 2, Name: "new", State: "learner", Report: &doctorpb.NodeReport{Serving: true, Replicas: []*doctorpb.Replica{
		{Group: 1, Positions: &doctorpb.Positions{Applied: 7}},
		{Group: 2, Positions: &doctorpb.Positions{}},
	}}})
	return s, err
}

func TestViewOfCopies(t *testing.T) {
	get := func(copiesLeft uint64) (v view) {
		if err := json.Unmarshal(request(New(filling{3, copiesLeft}, nil, nil), "GET", "view").Body.Bytes(), &v); err != nil {
			t.Fatal(err)
		}
		return v
	}
	v := get(2)
	for i, want := range []int{0, 1, 1} {
		if nodes := v.Columns[i].Nodes; nodes["2"].Uncopied != want || nodes["1"].Uncopied != 0 {
			t.Errorf("region %d: %+v", i+1, nodes)
		}
		if replicas := v.Rows[i].Replicas; strings.Count(replicas[0].Role+replicas[1].Role, "not copied yet") != want {
			t.Errorf("region %d: %+v", i+1, replicas)
		}
	}
	if !strings.Contains(v.CopyNotice, "in 2 replica(s)") {
		t.Errorf("with two copies left, the notice is %q", v.CopyNotice)
	}
	if notice := get(0).CopyNotice; notice != "" {
		t.Errorf("with no copy left, the notice is %q", notice)
	}
}
