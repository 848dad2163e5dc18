package gateway_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"braid/gateway"
	"braid/router"
	"braid/router/routertest"
)

// pausedStream waits after the first chunk of a RangeStream.
type pausedStream struct {
	gateway.KV
	resume chan struct{}
}

func (p pausedStream) RangeStream(ctx context.Context, req *pb.RangeRequest, send func(*pb.RangeResponse) error) error {
	return p.KV.RangeStream(ctx, req, func(chunk *pb.RangeResponse) error {
		err := send(chunk)
		<-p.resume
		return err
	})
}

func TestRangeStreamEndsWithItsPermission(t *testing.T) {
	type change func(context.Context, pb.AuthClient) error
	revokeRole := func(ctx context.Context, c pb.AuthClient) error {
		_, err := c.UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "r"})
		return err
	}
	deleteUser := func(ctx context.Context, c pb.AuthClient) error {
		_, err := c.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: "u"})
		return err
	}
	addRole := func(ctx context.Context, c pb.AuthClient) error {
		_, err := c.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "other"})
		return err
	}
	enable := func(ctx context.Context, c pb.AuthClient) error {
		_, err := c.AuthEnable(ctx, &pb.AuthEnableRequest{})
		return err
	}
	const keys = 300
	for name, c := range map[string]struct {
		change       change
		anonymous    bool
		target       pb.RangeRequest_SortTarget
		serializable bool
		want         error
	}{
		"revoked role":           {change: revokeRole, want: rpctypes.ErrGRPCPermissionDenied},
		"serializable":           {change: revokeRole, serializable: true, want: rpctypes.ErrGRPCPermissionDenied},
		"sorted":                 {change: revokeRole, target: pb.RangeRequest_MOD, want: rpctypes.ErrGRPCPermissionDenied},
		"deleted user":           {change: deleteUser, want: rpctypes.ErrGRPCPermissionDenied},
		"enabled authentication": {change: enable, anonymous: true, want: rpctypes.ErrGRPCUserEmpty},
		"unrelated change":       {change: addRole, want: io.EOF},
	} {
		t.Run(name, func(t *testing.T) {
			ok := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			store := routertest.New()
			paused := pausedStream{router.New(store, store, router.Options{RequestTimeout: time.Minute}), make(chan struct{})}
			f := start(t, func(c *gateway.Config) { c.KV = paused })
			ctx, kv, users := t.Context(), pb.NewKVClient(f.conn), pb.NewAuthClient(f.conn)
			for i := range keys {
				ok(kv.Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, "a", i)}))
			}
			ok(users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "r"}))
			ok(users.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{Key: []byte("a"), RangeEnd: []byte("b")}}))
			for user, role := range map[string]string{"root": "root", "u": "r"} {
				ok(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: user, Password: "pw"}))
				ok(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: user, Role: role}))
			}
			as := func(user string) context.Context {
				login, err := users.Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: "pw"})
				ok(nil, err)
				return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token)
			}
			root, reader := ctx, ctx
			if !c.anonymous {
				ok(nil, enable(ctx, users))
				root, reader = as("root"), as("u")
			}

			stream, err := kv.RangeStream(reader, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b"), SortTarget: c.target, Serializable: c.serializable})
			ok(nil, err)
			ok(stream.Recv())
			err = c.change(root, users)
			close(paused.resume)
			ok(nil, err)
			later := 0
			for err == nil {
				var chunk *pb.RangeStreamResponse
				chunk, err = stream.Recv()
				later += len(chunk.GetRangeResponse().GetKvs())
			}
			if !errors.Is(err, c.want) || (later > 0) != (c.want == io.EOF) {
				t.Errorf("got %d more keys and %v, want %v", later, err, c.want)
			}
		})
	}
}
