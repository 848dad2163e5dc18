package join

import (
	"context"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"braid/pd/pdpb"
)

func TestNameIsReservedUntilItsMemberStarts(t *testing.T) {
	as := func(name string) context.Context {
		return metadata.NewIncomingContext(t.Context(), metadata.Pairs(nameKey, name))
	}
	joining := pdpb.Store{ID: NewID(as("a")), PeerURLs: []string{"http://a:1"}}
	renamed := pdpb.Store{ID: NewID(as("b")), Name: "c", ClientURLs: []string{"http://c:2"}}
	table := &pdpb.Cluster{Members: []pdpb.Member{{Store: joining}, {Store: renamed}, {Store: pdpb.Store{ID: NewID(t.Context())}}}}
	for name, taken := range map[string]bool{"a": true, "b": false, "c": true, "d": false} {
		if err := CheckName(as(name), table); (err != nil) != taken {
			t.Errorf("%s: got %v, want it taken: %t", name, err, taken)
		}
	}
	if err := CheckName(t.Context(), table); err != nil {
		t.Errorf("member add: %v", err)
	}

	list := []*pb.Member{{ID: uint64(joining.ID), PeerURLs: joining.PeerURLs}, {ID: 7, PeerURLs: []string{"http://added:1"}}}
	for _, m := range list { // a repeated join, and one that an operator has prepared
		if found, err := (&Candidate{Name: "a", PeerURLs: m.PeerURLs}).find(list); found != m || err != nil {
			t.Errorf("%v: got %v, %v", m, found, err)
		}
	}
	_, err := (&Candidate{Name: "a", PeerURLs: []string{"http://other:1"}}).find(list)
	if err == nil || !strings.Contains(err.Error(), "another node is joining") {
		t.Errorf("the second joiner got %v", err)
	}
}
