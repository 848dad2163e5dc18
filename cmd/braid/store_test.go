package main

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

// replay is a server that shows the next of its views at each inspection, and stays at the last.
type replay struct {
	two
	mu      sync.Mutex
	views   []admin.View
	current admin.View
}

func (r *replay) MoveRegion(_ context.Context, req *adminpb.MoveRegionRequest) (*adminpb.MoveRegionResponse, error) {
	if req.FromStore != 0xa1 {
		return nil, status.Error(codes.FailedPrecondition, pdpb.RefusedNoSource.Error())
	}
	return &adminpb.MoveRegionResponse{}, nil
}

func (r *replay) CancelMove(context.Context, *adminpb.CancelMoveRequest) (*adminpb.CancelMoveResponse, error) {
	return &adminpb.CancelMoveResponse{}, nil
}

func (r *replay) DrainStore(context.Context, *adminpb.DrainStoreRequest) (*adminpb.DrainStoreResponse, error) {
	return &adminpb.DrainStoreResponse{}, nil
}

func (r *replay) SetRegionReplicas(context.Context, *adminpb.SetRegionReplicasRequest) (*adminpb.SetRegionReplicasResponse, error) {
	return &adminpb.SetRegionReplicasResponse{Previous: 5}, nil
}

func (r *replay) Convert(context.Context, *adminpb.ConvertRequest) (*adminpb.ConvertResponse, error) {
	if len(r.current.Cluster.Moves) > 0 {
		return nil, status.Errorf(codes.FailedPrecondition, "the cluster was not converted: %v", pdpb.RefusedChanging)
	}
	return &adminpb.ConvertResponse{Converted: r.current.Cluster.Version == 1}, nil
}

func (r *replay) ClusterStatus(ctx context.Context, _ *adminpb.ClusterStatusRequest) (*adminpb.ClusterStatusResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.views) > 0 {
		r.current, r.views = r.views[0], r.views[1:]
	}
	pd, err := r.PDStatus(ctx, nil)
	return r.current.Status(pd), err
}

func (r *replay) ListRegions(context.Context, *adminpb.ListRegionsRequest) (*adminpb.ListRegionsResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	region := &adminpb.Region{Id: 2}
	for _, p := range r.current.Regions[0].Peers {
		region.Peers = append(region.Peers, &adminpb.Peer{Store: uint64(p.Store), Role: adminpb.Peer_Role(p.Role)})
	}
	return &adminpb.ListRegionsResponse{Regions: []*adminpb.Region{region}}, nil
}

func TestPlacementCommands(t *testing.T) {
	n1, n2 := pdpb.Peer{Store: 0xa1}, pdpb.Peer{Store: 0xb2}
	view := func(version uint64, peers ...pdpb.Peer) admin.View {
		return admin.View{Regions: []pdpb.Descriptor{{ID: 2, Peers: peers}}, Cluster: &pdpb.Cluster{
			Version: version, Level: 2, Replicas: 3, PD: pdpb.Descriptor{ID: 1, Peers: []pdpb.Peer{n1, n2}},
			Members: []pdpb.Member{{Store: pdpb.Store{ID: 0xa1}, Started: true}, {Store: pdpb.Store{ID: 0xb2}, Started: true}},
		}}
	}
	moving := func(role pdpb.Role) admin.View {
		v := view(2, n1, pdpb.Peer{Store: 0xb2, Role: role})
		v.Cluster.Moves = []pdpb.Move{{Group: 2, From: 0xa1, To: 0xb2}}
		return v
	}
	draining := func(region pdpb.Peer, pd ...pdpb.Peer) admin.View {
		v := view(2, region)
		v.Cluster.Members[0].Draining, v.Cluster.PD.Peers = true, pd
		return v
	}
	copying, joint := moving(pdpb.Learner), moving(pdpb.Incoming)
	copying.Reports = []pdpb.GroupReport{{Group: 2, Leader: 0xa1, Peers: []pdpb.PeerReport{{Store: 0xb2, SnapshotBytes: 3 << 20}}}}
	copying.Waiting = []placement.Wait{{Group: 2, Store: 0xb2, Reason: "store is down"}}
	filling, left := draining(n1, n1), &adminpb.Backlog{Copies: 670, Bytes: 3 << 30}
	filling.Scheduler = &adminpb.SchedulerStatusResponse{
		Progress: &adminpb.CopyProgress{Left: left, BytesCopied: 1 << 30, BytesPerSecond: 32 << 20, SecondsLeft: 96},
		Stores:   []*adminpb.StoreLoad{{Id: 0xb2, Incoming: left}},
	}
	for group := range raftid.GroupID(670) {
		filling.Waiting = append(filling.Waiting, placement.Wait{Group: group + 2, Store: 0xb2, Reason: placement.WaitQueued})
	}
	const progress = "copying replicas: 1.0 GiB copied, 3.0 GiB in 670 replica(s) left, 32 MiB/s, about 1m36s to go\n"
	overruled := view(3, n1)
	overruled.Cluster.Replicas = 7
	type views = []admin.View
	for _, tc := range []struct {
		args   string
		views  views
		status int
		want   string
	}{
		{"store list", views{copying}, 0, "STORE  NAME  STATE  ALIVE  REPLICAS  LEARNERS  LEADERS  PD\n" +
			"a1     n1    voter  true   1         0         1        voter\n" +
			"b2     n2    voter  false  1         1         0        leader\n\n" +
			"cluster version 2; up to 3 replicas per region\n" +
			"region 2: moving from n1 to n2: sending a snapshot, 3.0 MiB sent\nregion 2: store is down (n2)\n"},
		{"store list", views{filling}, 0, "670          3.0 GiB\n\ncluster version 2; up to 3 replicas per region\n" +
			progress + "670 group(s): queued behind other copies to the target store (n2)\n"},
		{"store list -o json", views{filling}, 0, `"bytesLeft": 3221225472`},
		{"store drain n1", views{filling, filling, draining(n2, n2)}, 0, "(n2); " + progress},
		{"store list -o json", views{{}}, 0, `"clusterVersion": 1`},
		{"region list", views{copying}, 0, " n1,n2(learner) "},
		{"region list -o json", views{joint}, 0, `"role": "incoming"`},
		// The third view is older than the move and must not be taken for its end.
		{"region move 2 n1 b2", views{copying, copying, view(1, n1), joint, view(3, n2)}, 0,
			"3.0 MiB sent; store is down (n2)\nregion 2: switching voters\nregion 2: move from n1 to n2 finished\n"},
		{"region move 2 n1 n2", views{copying, view(3, n1)}, 1, "the move was canceled; its replicas are on n1\n"},
		{"region move 2 n1 n2 --no-wait -o json", views{copying}, 0, `"state": "started"`},
		{"region move 2 n2 n1", views{copying}, 1, "the source store has no voting replica"},
		{"region move 2 n2 n1", views{view(3, n1)}, 1, "region 2 is already on n1: an earlier move has finished"},
		{"region move 2 n1", views{copying}, 2, "takes 3 argument(s)"},
		{"region move 2 --cancel", views{copying}, 0, "move from n1 to n2 canceled"},
		{"region move 2 --cancel", views{joint}, 1, "too late"},
		{"region move 2 --cancel", views{view(1, n1)}, 1, "no move in progress"},
		{"pd convert multi-group -o json", views{view(1, n1)}, 0, `"converted": true`},
		{"pd convert multi-group", views{view(2, n1)}, 0, "already in multi-group mode"},
		{"pd convert multi-group", views{copying}, 1, "was not converted: a member is being"},
		{"pd convert single-group", views{view(1, n1)}, 2, "only to multi-group"},
		{"store drain n1", views{draining(n1, n1), draining(n1, n1), draining(n2, n1), draining(n2, n2)}, 0,
			"1 region replica(s) left\nstore n1: leaving the placement group\nstore n1: drained, 0 region replica(s)\n"},
		{"store drain n1", views{draining(n2, n1, n2)}, 0, "it stays in the placement group"},
		{"store drain n1", views{draining(n1, n1), view(3, n1)}, 1, "was canceled"},
		{"scheduler set --region-replicas 3", views{view(2, n1), joint, view(1, n1, n2), moving(pdpb.Learner), view(2, n1, n2)}, 0,
			"0 of 1 region(s) have 2 voter(s)\nchange from 5 to 3 replicas per region finished; each region has only 2, one on each voting member\n"},
		{"scheduler set --region-replicas 3 --no-wait -o json", views{view(2, n1)}, 0, `"state": "started"`},
		{"scheduler set --region-replicas 3", views{view(2, n1), overruled}, 1, "canceled: another request has set 7"},
		{"scheduler set --region-replicas 4", views{copying}, 2, "must be 3, 5 or 7, not 4"},
		{"scheduler set", views{copying}, 2, "--region-replicas is required"},
		{"store drain n1 --undo -o json", views{view(3, n1)}, 0, `"state": "voter"`},
	} {
		lis, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := grpc.NewServer()
		adminpb.RegisterAdminServer(s, &replay{two: two{pdLeader: 0xb2}, views: tc.views, current: tc.views[0]})
		var serving sync.WaitGroup
		serving.Go(func() { s.Serve(lis) })
		var out strings.Builder
		got := runCommand(append(strings.Fields(tc.args), "--endpoints="+lis.Addr().String()), &out, &out)
		s.Stop()
		serving.Wait()
		if got != tc.status || !strings.Contains(out.String(), tc.want) {
			t.Errorf("braid %s: status %d\n%s\nwant %d and\n%s", tc.args, got, &out, tc.status, tc.want)
		}
	}
}

func TestAmbiguousStoreName(t *testing.T) {
	pd := adminpb.PDStatusResponse{Stores: []*adminpb.Store{{Id: 1, Name: "default"}, {Id: 2, Name: "default"}, {Id: 3}}}
	for _, name := range []string{"default", ""} {
		if id, err := storeID(&pd, name); err == nil {
			t.Errorf("%q selects store %d", name, id)
		}
	}
}
