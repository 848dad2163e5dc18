package statuspage

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// filling adds a learner to four regions. It has the data of the first, an empty replica of the second, no replica of
// the third, and is catching up in the fourth.
type filling struct {
	regionCount
	copiesLeft uint64
}

func (f filling) Examine(ctx context.Context, req *doctorpb.ExamineRequest) (*doctorpb.Survey, error) {
	s, err := f.regionCount.Examine(ctx, req)
	for _, g := range s.Regions {
		g.Peers = append(g.Peers, &adminpb.Peer{Store: 2, Role: adminpb.Peer_LEARNER})
	}
	at := func(index uint64) *doctorpb.Positions { return &doctorpb.Positions{Applied: index} }
	for _, r := range s.Members[0].Report.Replicas {
		r.Before, r.Positions = at(70), at(72)
	}
	s.Pd = &doctorpb.Group{Id: 100, Peers: []*adminpb.Peer{{Store: 1}}}
	s.Members[0].Report.Replicas = append(s.Members[0].Report.Replicas, &doctorpb.Replica{Group: s.Pd.Id, Leading: true})
	s.Members[0].Report.Scheduler = &adminpb.SchedulerStatusResponse{Progress: &adminpb.CopyProgress{Left: &adminpb.Backlog{Copies: f.copiesLeft}}}
	s.Members = append(s.Members, &doctorpb.Member{Id: 2, Name: "new", State: "learner", Report: &doctorpb.NodeReport{Serving: true, Replicas: []*doctorpb.Replica{
		{Group: 1, Before: at(70), Positions: at(70)},
		{Group: 2, Before: at(5), Positions: at(5)},
		{Group: 4, Before: at(5), Positions: at(60)},
	}}})
	return s, err
}

func TestViewOfCopies(t *testing.T) {
	get := func(copiesLeft uint64) (v view) {
		if err := json.Unmarshal(request(New(1, filling{4, copiesLeft}, nil, nil), "GET", "view").Body.Bytes(), &v); err != nil {
			t.Fatal(err)
		}
		return v
	}
	v := get(2)
	for i, want := range []int{0, 1, 1, 0} {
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
