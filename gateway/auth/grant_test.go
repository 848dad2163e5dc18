package auth_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/protobuf/proto"

	"braid/gateway/auth"
	"braid/pd/pdpb"
)

func permit(key, end string, kind authpb.Permission_Type) func(etcdauth.AuthStore) error {
	return func(as etcdauth.AuthStore) error {
		perm := &authpb.Permission{Key: []byte(key), RangeEnd: []byte(end), PermType: kind}
		_, err := as.RoleGrantPermission(&pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: perm})
		return err
	}
}

func addRole(name string) func(etcdauth.AuthStore) error {
	return func(as etcdauth.AuthStore) error {
		_, err := as.RoleAdd(&pb.AuthRoleAddRequest{Name: name})
		return err
	}
}

func permissions(t *testing.T, s *auth.Store) (perms []*authpb.Permission) {
	t.Helper()
	_, err := s.Read(t.Context(), func(v *auth.View, _ *etcdauth.AuthInfo) error {
		role, err := v.RoleGet(&pb.AuthRoleGetRequest{Role: "r"})
		perms = role.GetPerm()
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return perms
}

func TestLastGrantOfARangeCounts(t *testing.T) {
	stores, _ := nodes(t, 1)
	s, rng := stores[0], rand.New(rand.NewPCG(1, 1))
	change(t, t.Context(), s, addRole("r"))
	want := map[[2]string]authpb.Permission_Type{}
	for range 200 {
		span := [2]string{fmt.Sprint("/", rng.IntN(4)), []string{"", "/8", "/9", "\x00"}[rng.IntN(4)]}
		want[span] = authpb.Permission_Type(rng.IntN(3))
		before := s.Revision()
		change(t, t.Context(), s, permit(span[0], span[1], want[span]))
		perms := permissions(t, s)
		for _, p := range perms {
			if kind := want[[2]string{string(p.Key), string(p.RangeEnd)}]; p.PermType != kind {
				t.Fatalf("the role has %v, but the last grant was %v", p, kind)
			}
		}
		if len(perms) != len(want) || s.Revision() != before+1 {
			t.Fatalf("%d permissions for %d ranges; revision %d after %d", len(perms), len(want), s.Revision(), before)
		}
	}
}

// Roles from etcd or an earlier release may have a range twice.
func TestGrantReplacesDuplicates(t *testing.T) {
	stores, known := nodes(t, 1)
	role := &authpb.Role{Name: []byte("r")}
	for _, kind := range []authpb.Permission_Type{authpb.Permission_READ, authpb.Permission_READWRITE} {
		role.KeyPermission = append(role.KeyPermission, &authpb.Permission{Key: []byte("a"), RangeEnd: []byte("b"), PermType: kind})
	}
	value, err := proto.Marshal(role)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := known[0].ChangeSettings(t.Context(), 1, []pdpb.Setting{{Name: "authRoles/r", Value: value}}); err != nil {
		t.Fatal(err)
	}
	change(t, t.Context(), stores[0], permit("a", "b", authpb.Permission_READ))
	if perms := permissions(t, stores[0]); len(perms) != 1 || perms[0].PermType != authpb.Permission_READ {
		t.Errorf("the role has %v", perms)
	}
}
