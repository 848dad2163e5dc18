package gateway_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"

	"braid/gateway"
)

func TestSlowLogNamesClientsAndSkipsAdminCalls(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	f := start(t, func(c *gateway.Config) {
		c.Logger, c.WarnDuration = zap.New(core), time.Nanosecond
		c.Register = func(s grpc.ServiceRegistrar) { testpb.RegisterTestServiceServer(s, answering{}) }
	})
	const claimed = "192.0.2.1"
	ctx := metadata.AppendToOutgoingContext(t.Context(), "x-forwarded-for", claimed)
	if _, err := testpb.NewTestServiceClient(f.conn).EmptyCall(ctx, &testpb.Empty{}); err != nil {
		t.Fatal(err)
	}
	if _, err := pb.NewKVClient(f.conn).Put(ctx, &pb.PutRequest{Key: []byte("a")}); err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+f.addr+"/v3/kv/put", strings.NewReader(`{"key":"YQ=="}`))
	if err != nil {
		t.Fatal(err)
	}
	req.Close = true
	req.Header.Set("X-Forwarded-For", claimed)
	req.Header.Set("Grpc-Metadata-X-Forwarded-For", claimed)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()

	lines := logs.FilterMessage("request stats").All()
	if len(lines) != 2 {
		t.Errorf("logged %d requests, want the two puts", len(lines))
	}
	for _, line := range lines {
		if remote, _ := line.ContextMap()["remote"].(string); !strings.HasPrefix(remote, "127.0.0.1") {
			t.Errorf("remote is %q, want the loopback address", remote)
		}
	}
}

func TestSlowLogNamesTheUser(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	f := start(t, func(c *gateway.Config) { c.Logger, c.WarnDuration = zap.New(core), time.Nanosecond })
	users, ctx := pb.NewAuthClient(f.conn), t.Context()
	_, added := users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "pw"})
	_, granted := users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	_, enabled := users.AuthEnable(ctx, &pb.AuthEnableRequest{})
	login, err := users.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "pw"})
	if err := errors.Join(added, granted, enabled, err); err != nil {
		t.Fatal(err)
	}
	if _, err := pb.NewKVClient(f.conn).Range(metadata.AppendToOutgoingContext(ctx, "token", login.Token), &pb.RangeRequest{Key: []byte("a")}); err != nil {
		t.Fatal(err)
	}
	named := logs.FilterMessage("request stats").FilterFieldKey("user").All()
	if len(named) != 1 || named[0].ContextMap()["user"] != "root" || named[0].ContextMap()["response type"] != pb.KV_Range_FullMethodName {
		t.Errorf("the lines with a user are %v, want only root's range", named)
	}
}
