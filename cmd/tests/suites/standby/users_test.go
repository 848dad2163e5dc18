package standby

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
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

const outdated = "current users"

var (
	readA  = &pb.RangeRequest{Key: []byte("a"), Serializable: true}
	watchA = &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 2}}}
)

func (s *standby) awaitRefusal() {
	s.T.Helper()
	for _, n := range s.Running() {
		kv := pb.NewKVClient(tc.Conn(s.T, n.Endpoint()))
		bounds.Eventually(s.T, "the refusal of "+n.Name, func(ctx context.Context) error {
			if _, err := kv.Range(ctx, readA); !strings.Contains(fmt.Sprint(err), outdated) {
				return fmt.Errorf("a read returned %v", err)
			}
			return nil
		})
	}
}

func firstResponse[T any](stream grpc.ServerStreamingClient[T], err error) error {
	if err != nil {
		return err
	}
	return tc.ErrOf(stream.Recv())
}

// checkRefusesAll tries every path once, without credentials, on every member.
func (s *standby) checkRefusesAll() {
	s.T.Helper()
	for _, n := range s.Running() {
		ctx, conn := bounds.Context(s.T), tc.Conn(s.T, n.Endpoint())
		kv, maintenance, members := pb.NewKVClient(conn), pb.NewMaintenanceClient(conn), pb.NewClusterClient(conn)
		page := func(method, path, body string) error {
			req, err := http.NewRequestWithContext(ctx, method, n.ClientURL()+path, strings.NewReader(body))
			tc.Must(s.T, err)
			resp, err := http.DefaultClient.Do(req)
			tc.Must(s.T, err)
			defer resp.Body.Close()
			text, err := io.ReadAll(io.LimitReader(resp.Body, 300))
			return fmt.Errorf("%s: %s, %v", resp.Status, text, err)
		}
		command := func(args ...string) error {
			cmd := bounds.Run(s.T, tc.Braid(s.T), append(args, "--endpoints="+n.ClientURL(), "--command-timeout=1m")...)
			cmd.Wait()
			return fmt.Errorf("%.500s", cmd.Output())
		}
		watch, err := pb.NewWatchClient(conn).Watch(ctx)
		tc.Must(s.T, err)
		_ = watch.Send(watchA) // Recv returns the reason
		for name, err := range map[string]error{
			"read":         tc.ErrOf(kv.Range(ctx, readA)),
			"transaction":  tc.ErrOf(kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: readA}}}})),
			"watch":        tc.ErrOf(watch.Recv()),
			"snapshot":     firstResponse(maintenance.Snapshot(ctx, &pb.SnapshotRequest{})),
			"hash":         tc.ErrOf(maintenance.HashKV(ctx, &pb.HashKVRequest{})),
			"status":       tc.ErrOf(maintenance.Status(ctx, &pb.StatusRequest{})),
			"alarm":        tc.ErrOf(maintenance.Alarm(ctx, &pb.AlarmRequest{})),
			"leases":       tc.ErrOf(pb.NewLeaseClient(conn).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})),
			"users":        tc.ErrOf(pb.NewAuthClient(conn).UserList(ctx, &pb.AuthUserListRequest{})),
			"member list":  tc.ErrOf(members.MemberList(ctx, &pb.MemberListRequest{})),
			"member":       tc.ErrOf(members.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: 99})),
			"JSON gateway": page(http.MethodPost, "/v3/kv/range", `{"key":"YQ==","serializable":true}`),
			"status page":  page(http.MethodGet, "/status/view", ""),
			"regions":      command("region", "list"),
			"doctor":       command("doctor"),
			"backup":       command("backup", s.T.TempDir()),
		} {
			if !strings.Contains(fmt.Sprint(err), outdated) {
				s.T.Errorf("%s on %s: %v", name, n.Name, err)
			}
		}
	}
}

// lockOut enables authentication on the source of a standby that has no credentials. The standby first gets the users,
// because a download of them that is still open at that moment could bring the change with it.
func (s *standby) lockOut() {
	s.T.Helper()
	ctx := bounds.Context(s.T)
	tc.Must(s.T, tc.ErrOf(s.source.KV().UserAdd(ctx, "root", randomhistory.RootPassword)))
	tc.Must(s.T, tc.ErrOf(s.source.KV().UserGrantRole(ctx, "root", "root")))
	bounds.Eventually(s.T, "the standby's copy of root", func(ctx context.Context) error {
		root, err := s.KV().UserGet(ctx, "root")
		if err == nil && len(root.Roles) == 0 {
			return errors.New("it has no role")
		}
		return err
	})
	tc.Must(s.T, tc.ErrOf(s.source.KV().AuthEnable(ctx)))
	s.source.logIn()
	s.awaitRefusal()
}

// TestLockedOut enables authentication on a source whose standby has no credentials, and then loses the source.
func TestLockedOut(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.put("a", "")
	s := startStandby(source, 3, "--standby-user=")
	s.catchUp()
	var streams []pb.Watch_WatchClient
	for _, n := range s.Nodes {
		stream, err := pb.NewWatchClient(tc.Conn(t, n.Endpoint())).Watch(bounds.Context(t))
		tc.Must(t, err)
		tc.Must(t, stream.Send(watchA))
		tc.Must(t, tc.ErrOf(stream.Recv())) // created
		tc.Must(t, tc.ErrOf(stream.Recv())) // the event
		streams = append(streams, stream)
	}

	s.lockOut()
	for _, stream := range streams {
		_ = stream.Send(watchA) // Recv returns the reason
		if resp, err := stream.Recv(); !strings.Contains(fmt.Sprint(err), outdated) {
			t.Errorf("a watch on an earlier stream got %v, %v", resp, err)
		}
	}
	s.promoteNow().Fails("user name is empty", "--standby-user")
	s.promote("--force").Fails("source is running", "--standby-user")

	source.KillNodes(source.Nodes...)
	s.promote("--force").Fails("--standby-accept-outdated-users")
	s.crash(s.Nodes...)
	s.checkRefusesAll()
	s.Braid("standby", "status").Succeeds("users: +outdated")

	n := s.Nodes[0]
	s.KillNodes(n)
	n.Args = append(n.Args[:len(n.Args):len(n.Args)], "--standby-accept-outdated-users")
	s.StartNodes(n)
	s.promote("--force", "--endpoints="+s.Nodes[1].ClientURL()).Fails("--standby-accept-outdated-users")
	s.promote("--force", "--endpoints="+n.ClientURL()).Succeeds("users are outdated")
	s.put("a", "promoted")
}

// TestUsersChangeWhileDown lets the source compact, so that the standby fails and cannot follow the change.
func TestUsersChangeWhileDown(t *testing.T) {
	forSources(t, []program{etcd, braid}, func(t *testing.T, p program) {
		source := startSource(t, p, 1)
		source.put("a", "")
		s := startStandby(source, 1)
		s.KillNodes(s.Nodes...)
		source.put("a", "")
		source.compact(source.put("a", ""))
		source.enableAuth()
		s.StartAll()
		s.checkRefusesAll() // from its first response
		s.awaitPhase("failed")
		source.KillNodes(source.Nodes...)
		s.crash(s.Nodes...)
		s.awaitRefusal()
		s.promote("--force").Fails("--standby-accept-outdated-users")
	})
}

// TestRevokedWatch takes a permission from a user whose watch on the standby is open.
func TestRevokedWatch(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.enableAuth()
	ctx, admin := bounds.Context(t), source.KV()
	tc.Must(t, tc.ErrOf(admin.RoleAdd(ctx, "reader")))
	tc.Must(t, tc.ErrOf(admin.RoleGrantPermission(ctx, "reader", "a", "", clientv3.PermissionType(clientv3.PermRead))))
	tc.Must(t, tc.ErrOf(admin.UserAdd(ctx, "guest", "pw")))
	tc.Must(t, tc.ErrOf(admin.UserGrantRole(ctx, "guest", "reader")))
	rev := source.put("a", "")
	s := startStandby(source, 1)
	s.catchUp()
	guest := tc.Dial(t, clientv3.Config{Endpoints: tc.URLs(s.Nodes...), Username: "guest", Password: "pw"})
	watch := guest.Watch(ctx, "a", clientv3.WithRev(rev))
	if resp := <-watch; len(resp.Events) != 1 {
		t.Fatalf("%+v", resp)
	}

	tc.Must(t, tc.ErrOf(admin.UserRevokeRole(ctx, "guest", "reader")))
	bounds.Eventually(t, "the revocation", func(ctx context.Context) error {
		if _, err := guest.Get(ctx, "a", clientv3.WithSerializable()); err == nil {
			return errors.New("the user still reads")
		}
		return nil
	})
	source.put("a", "secret")
	if resp := <-watch; !strings.Contains(fmt.Sprint(resp.Err()), "permission denied") {
		t.Errorf("the watch got %+v, %v", resp.Events, resp.Err())
	}
	s.catchUp()
}

// TestCutoverOutlivesItsUsers confirms a cut-over that began without credentials, before the source required any.
func TestCutoverOutlivesItsUsers(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	s := startStandby(source, 1)
	cmd := s.Braid("standby", "promote", "--switch-command=true", "--user=").AwaitOutput("to continue")
	source.enableAuth()
	cmd.Type("yes")
	cmd.Fails("user name is empty")
	s.logIn()
	s.checkSourceServes()
}

// TestCutoverOutlivesItsToken lets the operator hesitate for longer than an unused token lives.
func TestCutoverOutlivesItsToken(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.enableAuth()
	s := startStandby(source, 1, "--auth-token-ttl=4")
	cmd := s.Braid("standby", "promote", "--switch-command=true").AwaitOutput("to continue")
	time.Sleep(6 * time.Second) // any look at the token would renew it
	cmd.Type("yes")
	cmd.Succeeds("promoted at revision")
}

// TestNoUsersBeforeTheSnapshot starts a standby that cannot log in. It has no keys, but anybody could add a member.
func TestNoUsersBeforeTheSnapshot(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.enableAuth()
	s := newStandby(source, 1, "--standby-user=root:wrong")
	s.StartAll()
	_, err := pb.NewClusterClient(tc.Conn(t, s.Nodes[0].Endpoint())).MemberRemove(bounds.Context(t), &pb.MemberRemoveRequest{ID: 99})
	if !strings.Contains(fmt.Sprint(err), outdated) {
		t.Errorf("a change of members returned %v", err)
	}
}
