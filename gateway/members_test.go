package gateway_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/gateway"
	"braid/pd/pdpb"
)

// scriptedMembers accepts member 0xb2, blocks on member 0, and takes any other id as the refusal to return.
type scriptedMembers struct{}

func (scriptedMembers) AddMember(context.Context, []string, bool) (uint64, error) { return 7, nil }

func (scriptedMembers) PromoteMember(ctx context.Context, id uint64) error {
	switch id {
	case 0xb2:
		return nil
	case 0:
		<-ctx.Done()
		return ctx.Err()
	}
	return fmt.Errorf("member %x: %w", id, pdpb.Refusal(id))
}

func (m scriptedMembers) UpdateMember(ctx context.Context, id uint64, _ []string) error {
	return m.PromoteMember(ctx, id)
}

func (m scriptedMembers) RemoveMember(ctx context.Context, id uint64) error {
	return m.PromoteMember(ctx, id)
}

func TestMemberChanges(t *testing.T) {
	f := start(t, func(c *gateway.Config) { c.Membership, c.RequestTimeout = scriptedMembers{}, 100*time.Millisecond })
	id := func(r pdpb.Refusal) string { return fmt.Sprintf(`{"ID":%d,"peerURLs":["http://a:1"]}`, r) }
	const member = "/v3/cluster/member/"
	for _, tc := range []struct{ path, body, want string }{
		{member + "add", `{"peerURLs":["http://b:1","http://a:1"],"isLearner":true}`, `"member":{"ID":"7","peerURLs":["http://a:1","http://b:1"],"isLearner":true},"members":[{"ID":"178"`},
		{member + "add", `{"peerURLs":["http://no-port"]}`, `"code":3,"message":"etcdserver: given member URLs are invalid"`},
		{member + "add", `{"peerURLs":["http://` + strings.Repeat("a", 5000) + `:1"]}`, `URLs are invalid`},
		{member + "update", `{"ID":178}`, `URLs are invalid`},
		{member + "update", id(pdpb.RefusedPeerURLExists), `"code":9,"message":"etcdserver: Peer URLs already exists"`},
		{member + "promote", `{"ID":178}`, `"members":[{"ID":"178"`},
		{member + "promote", id(pdpb.RefusedNotLearner), `"code":9,"message":"etcdserver: can only promote a learner member"`},
		{member + "remove", `{"ID":178}`, `"raft_term":"3"}}`},
		{member + "remove", `{}`, `"code":14,"message":"etcdserver: request timed out"`},
		{member + "remove", id(pdpb.RefusedNotFound), `"code":5,"message":"etcdserver: member not found"`},
		{member + "remove", id(pdpb.RefusedUnhealthy), `"code":14,"message":"etcdserver: unhealthy cluster"`},
		{member + "remove", id(pdpb.RefusedNotEnoughStarted), `"code":2,"message":"etcdserver: re-configuration failed due to not enough started members"`},
		{member + "remove", id(pdpb.RefusedLevel), `"code":9,"message":"braid: member 2: the cluster version`},
		{"/metrics", "", "etcd_server_learner_promote_successes 1\n"},
		{"/metrics", "", `etcd_server_learner_promote_failures{Reason="etcdserver: can only promote a learner member"} 1`},
	} {
		resp, err := http.Post("http://"+f.addr+tc.path, "application/json", strings.NewReader(tc.body))
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		// protojson varies its spacing on purpose.
		if err != nil || !strings.Contains(strings.ReplaceAll(string(body), ", ", ","), tc.want) {
			t.Errorf("%s %.80s: %.300s, %v; want %s", tc.path, tc.body, body, err, tc.want)
		}
	}
}

func TestLearnerServes(t *testing.T) {
	f := start(t, func(c *gateway.Config) { c.Cluster.(*cluster).learner = true })
	ctx, kv, maintenance, key := t.Context(), pb.NewKVClient(f.conn), pb.NewMaintenanceClient(f.conn), []byte("k")
	if st, err := maintenance.Status(ctx, &pb.StatusRequest{}); !st.GetIsLearner() {
		t.Errorf("status: %v, %v", st, err)
	}
	check := func(what string, got, want error) {
		if !errors.Is(got, want) {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	_, err := kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true})
	check("serializable range", err, nil)
	_, err = kv.Range(ctx, &pb.RangeRequest{Key: key})
	check("range", err, rpctypes.ErrGRPCNotSupportedForLearner)
	_, err = kv.Put(ctx, &pb.PutRequest{Key: key})
	check("put", err, rpctypes.ErrGRPCNotSupportedForLearner)
	watch, err := pb.NewWatchClient(f.conn).Watch(ctx)
	if err == nil {
		_, err = watch.Recv()
	}
	check("watch", err, rpctypes.ErrGRPCNotSupportedForLearner)
	snapshot, err := maintenance.Snapshot(ctx, &pb.SnapshotRequest{})
	for err == nil {
		_, err = snapshot.Recv()
	}
	check("snapshot", err, io.EOF)
}
