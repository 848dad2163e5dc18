package statefulset

import (
	"strings"
	"testing"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// surveyOf returns a single group on some pods, whose replicas have applied so many of the leader's 10 entries.
func surveyOf(applied ...uint64) (s *doctorpb.Survey, pods []Address) {
	group := &doctorpb.Group{Id: 2}
	s = &doctorpb.Survey{SingleGroup: true, Regions: []*doctorpb.Group{group}}
	for ordinal, index := range applied {
		id, pod := uint64(ordinal+1), peerOf(ordinal)
		replica := &doctorpb.Replica{Group: 2, Leading: ordinal == 0, Positions: &doctorpb.Positions{Committed: index, Applied: index}}
		report := &doctorpb.NodeReport{Serving: true, Reachable: []uint64{1, 2, 3}, Replicas: []*doctorpb.Replica{replica}}
		s.Members = append(s.Members, &doctorpb.Member{Id: id, Name: pod.Pod(), PeerUrls: []string{pod.String()}, Report: report})
		group.Peers, pods = append(group.Peers, &adminpb.Peer{Store: id}), append(pods, pod)
	}
	return s, pods
}

// A pod stays ready once it has caught up, however far it falls behind later.
func TestRestartWaitsForALaggingPod(t *testing.T) {
	if err := checkStops(surveyOf(10, 10, 10)); err != nil {
		t.Errorf("a healthy cluster: %v", err)
	}
	if err := checkStops(surveyOf(10, 10)); err != nil {
		t.Errorf("two members, for which no time is better: %v", err)
	}
	survey, pods := surveyOf(10, 10, 3)
	if err := checkStops(survey, pods); err == nil || !strings.Contains(err.Error(), "my-braid-2 catching up") {
		t.Errorf("a lagging member: %v", err)
	}
	if err := checkStops(survey, pods[2:]); err != nil {
		t.Errorf("only the lagging member restarts: %v", err)
	}
}
