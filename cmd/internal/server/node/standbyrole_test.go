package node

import (
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/roles/rolespb"
)

// A standby gets the enabled roles with its users. It can follow as braid-backup, but must not then be called ready.
func TestStandbyAsBackupRole(t *testing.T) {
	t.Parallel()
	sources, ctx := newCluster(t, 1), within(t)
	source := sources.nodes[0]
	sources.start(source)
	source.put("k", "1")
	sources.noError(second(rolespb.NewRolesClient(source.conn).Enable(ctx, &rolespb.Request{})))
	users := source.clientOf("")
	for user, role := range map[string]string{"root": "root", "backup": "braid-backup"} {
		sources.noError(second(users.UserAdd(ctx, user, "pw")))
		sources.noError(second(users.UserGrantRole(ctx, user, role)))
	}
	sources.noError(second(users.AuthEnable(ctx)))
	c := newCluster(t, 1, func(cfg *config.Config) {
		cfg.Standby.Source, cfg.Standby.User = source.cfg.ListenClientURLs, "backup:pw"
	})
	c.start(c.nodes...)
	c.awaitStandby(2)
	c.eventually("the standby has its source's users", func() bool { return c.nodes[0].n.standby.Report().UsersCurrent })

	conn := c.nodes[0].conn
	login := mustDo[*pb.AuthenticateResponse](t)(pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "pw"}))
	ctx = metadata.AppendToOutgoingContext(ctx, "token", login.Token)
	list := mustDo[*rolespb.Response](t)(rolespb.NewRolesClient(conn).List(ctx, &rolespb.Request{}))
	if got := fmt.Sprintf("%s", list.Roles[1].Holders); got != "[backup]" {
		t.Errorf("the holders on the standby are %s", got)
	}
	stream, err := standbypb.NewStandbyClient(conn).CutOver(ctx)
	c.noError(err)
	c.noError(stream.Send(&standbypb.CutOverRequest{Start: &standbypb.CutOverRequest_Start{Attempt: 1, FenceTimeoutMs: patience.Milliseconds()}}))
	event, err := stream.Recv()
	for event.GetKind() == standbypb.CutOverEvent_PROGRESS {
		event, err = stream.Recv()
	}
	if !strings.Contains(fmt.Sprint(err), "root role") {
		t.Errorf("the cut-over: %v, %v", event, err)
	}
}
