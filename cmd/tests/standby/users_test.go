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
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"braid/cmd/tests/proc"
)

const outdated = "current users"

func anonymous(t *testing.T, n *proc.Node) *grpc.ClientConn {
	conn, err := grpc.NewClient(n.Endpoint(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

var (
	readA  = &pb.RangeRequest{Key: []byte("a"), Serializable: true}
	watchA = &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 2}}}
)

func (s *standby) awaitRefusal() {
	s.t.Helper()
	for _, n := range s.running() {
		kv := pb.NewKVClient(anonymous(s.t, n))
		eventually(s.t, "the refusal of "+n.Name, func(ctx context.Context) error {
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
	return errOf(stream.Recv())
}

// checkRefusesAll tries every path once, without credentials, on every member.
func (s *standby) checkRefusesAll() {
	s.t.Helper()
	for _, n := range s.running() {
		ctx, conn := bounded(s.t), anonymous(s.t, n)
		kv, maintenance, members := pb.NewKVClient(conn), pb.NewMaintenanceClient(conn), pb.NewClusterClient(conn)
		page := func(method, path, body string) error {
			req, err := http.NewRequestWithContext(ctx, method, n.ClientURL()+path, strings.NewReader(body))
			must(s.t, err)
			resp, err := http.DefaultClient.Do(req)
			must(s.t, err)
			defer resp.Body.Close()
			text, err := io.ReadAll(io.LimitReader(resp.Body, 300))
			return fmt.Errorf("%s: %s, %v", resp.Status, text, err)
		}
		command := func(args ...string) error {
			cmd := startCommand(s.t, append(args, "--endpoints="+n.ClientURL(), "--command-timeout=1m")...)
			cmd.wait()
			return fmt.Errorf("%.500s", cmd.output())
		}
		watch, err := pb.NewWatchClient(conn).Watch(ctx)
		must(s.t, err)
		_ = watch.Send(watchA) // Recv returns the reason
		for name, err := range map[string]error{
			"read":         errOf(kv.Range(ctx, readA)),
			"transaction":  errOf(kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: readA}}}})),
			"watch":        errOf(watch.Recv()),
			"snapshot":     firstResponse(maintenance.Snapshot(ctx, &pb.SnapshotRequest{})),
			"hash":         errOf(maintenance.HashKV(ctx, &pb.HashKVRequest{})),
			"status":       errOf(maintenance.Status(ctx, &pb.StatusRequest{})),
			"alarm":        errOf(maintenance.Alarm(ctx, &pb.AlarmRequest{})),
			"leases":       errOf(pb.NewLeaseClient(conn).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})),
			"users":        errOf(pb.NewAuthClient(conn).UserList(ctx, &pb.AuthUserListRequest{})),
			"member list":  errOf(members.MemberList(ctx, &pb.MemberListRequest{})),
			"member":       errOf(members.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: 99})),
			"JSON gateway": page(http.MethodPost, "/v3/kv/range", `{"key":"YQ==","serializable":true}`),
			"status page":  page(http.MethodGet, "/status/view", ""),
			"regions":      command("region", "list"),
			"doctor":       command("doctor"),
			"backup":       command("backup", s.t.TempDir()),
		} {
			if !strings.Contains(fmt.Sprint(err), outdated) {
				s.t.Errorf("%s on %s: %v", name, n.Name, err)
			}
		}
	}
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
		stream, err := pb.NewWatchClient(anonymous(t, n)).Watch(bounded(t))
		must(t, err)
		must(t, stream.Send(watchA))
		must(t, errOf(stream.Recv())) // created
		must(t, errOf(stream.Recv())) // the event
		streams = append(streams, stream)
	}

	source.enableAuth()
	s.awaitRefusal()
	for _, stream := range streams {
		_ = stream.Send(watchA) // Recv returns the reason
		if resp, err := stream.Recv(); !strings.Contains(fmt.Sprint(err), outdated) {
			t.Errorf("a watch on an earlier stream got %v, %v", resp, err)
		}
	}
	s.promoteNow().fails("user name is empty")
	s.promote("--force").fails("source is running")

	source.kill(source.Nodes...)
	s.promote("--force").fails("--standby-accept-outdated-users")
	s.crash(s.Nodes...)
	s.checkRefusesAll()
	s.run("standby", "status").succeeds("users: +outdated")

	n := s.Nodes[0]
	s.kill(n)
	n.Args = append(n.Args[:len(n.Args):len(n.Args)], "--standby-accept-outdated-users")
	s.start(n)
	s.promote("--force", "--endpoints="+s.Nodes[1].ClientURL()).fails("--standby-accept-outdated-users")
	s.promote("--force", "--endpoints="+n.ClientURL()).succeeds("users are outdated")
	s.put("a", "promoted")
}

// TestUsersChangeWhileDown lets the source compact, so that the standby fails and cannot follow the change.
func TestUsersChangeWhileDown(t *testing.T) {
	forSources(t, []program{etcd, braid}, func(t *testing.T, p program) {
		source := startSource(t, p, 1)
		source.put("a", "")
		s := startStandby(source, 1)
		s.kill(s.Nodes...)
		source.put("a", "")
		source.compact(source.put("a", ""))
		source.enableAuth()
		s.start(s.Nodes...)
		s.checkRefusesAll() // from its first response
		s.awaitPhase("failed")
		source.kill(source.Nodes...)
		s.crash(s.Nodes...)
		s.awaitRefusal()
		s.promote("--force").fails("--standby-accept-outdated-users")
	})
}

// TestRevokedWatch takes a permission from a user whose watch on the standby is open.
func TestRevokedWatch(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.enableAuth()
	ctx, admin := bounded(t), source.kv()
	must(t, errOf(admin.RoleAdd(ctx, "reader")))
	must(t, errOf(admin.RoleGrantPermission(ctx, "reader", "a", "", clientv3.PermissionType(clientv3.PermRead))))
	must(t, errOf(admin.UserAdd(ctx, "guest", "pw")))
	must(t, errOf(admin.UserGrantRole(ctx, "guest", "reader")))
	rev := source.put("a", "")
	s := startStandby(source, 1)
	s.catchUp()
	guest, err := clientv3.New(clientv3.Config{Endpoints: urls(s.Nodes), Username: "guest", Password: "pw", Logger: zap.NewNop()})
	must(t, err)
	defer guest.Close()
	watch := guest.Watch(ctx, "a", clientv3.WithRev(rev))
	if resp := <-watch; len(resp.Events) != 1 {
		t.Fatalf("%+v", resp)
	}

	must(t, errOf(admin.UserRevokeRole(ctx, "guest", "reader")))
	eventually(t, "the revocation", func(ctx context.Context) error {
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
	cmd := s.run("standby", "promote", "--switch-command=true", "--user=").awaitOutput("to continue")
	source.enableAuth()
	must(t, errOf(fmt.Fprintln(cmd.stdin, "yes")))
	cmd.fails("user name is empty")
	clear(s.clients)
	s.checkSourceServes()
}

// TestCutoverOutlivesItsToken lets the operator hesitate for longer than an unused token lives.
func TestCutoverOutlivesItsToken(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.enableAuth()
	s := startStandby(source, 1, "--auth-token-ttl=4")
	cmd := s.run("standby", "promote", "--switch-command=true").awaitOutput("to continue")
	time.Sleep(6 * time.Second) // any look at the token would renew it
	must(t, errOf(fmt.Fprintln(cmd.stdin, "yes")))
	cmd.succeeds("promoted at revision")
}

// TestNoUsersBeforeTheSnapshot starts a standby that cannot log in. It has no keys, but anybody could add a member.
func TestNoUsersBeforeTheSnapshot(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.enableAuth()
	s := newStandby(source, 1, "--standby-user=root:wrong")
	s.start(s.Nodes...)
	_, err := pb.NewClusterClient(anonymous(t, s.Nodes[0])).MemberRemove(bounded(t), &pb.MemberRemoveRequest{ID: 99})
	if !strings.Contains(fmt.Sprint(err), outdated) {
		t.Errorf("a change of members returned %v", err)
	}
}
