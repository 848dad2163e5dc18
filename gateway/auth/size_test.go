package auth_test

import (
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestUsersAndRolesAreBounded(t *testing.T) {
	stores, _ := nodes(t, 1)
	s, ctx := stores[0], t.Context()
	first, second := strings.Repeat("a", 1<<20), strings.Repeat("b", 63<<20)
	change(t, ctx, s, addRole("r"))
	change(t, ctx, s, permit(first, "", authpb.Permission_READ))
	if _, err := s.Change(ctx, permit(second, "", authpb.Permission_READ)); status.Code(err) != codes.ResourceExhausted {
		t.Fatalf("a grant beyond the limit: %v", err)
	}
	if n := len(permissions(t, s)); n != 1 {
		t.Fatalf("the role has %d permissions after the refusal, want 1", n)
	}
	change(t, ctx, s, func(as etcdauth.AuthStore) error {
		_, err := as.RoleRevokePermission(&pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte(first)})
		return err
	})
	change(t, ctx, s, permit(second, "", authpb.Permission_READ))
}
