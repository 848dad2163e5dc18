package denied

import (
	"errors"
	"math/rand/v2"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"go.uber.org/zap"

	"braid/gateway/auth"
	"braid/gateway/auth/authtest"
	"braid/mvcc"
)

var keys = []string{"\x00", "a", "a\x00", "aa", "b", "b\x00", "c", "ca", "d", "e", "\xff"}

func errOf[T any](_ T, err error) error { return err }

// randomView has a user u with two roles of random permissions.
func randomView(t *testing.T, random *rand.Rand) (view *auth.View) {
	settings := &authtest.Node{Group: authtest.NewGroup(), Revision: func() mvcc.Revision { return 1 }}
	store, err := auth.New(auth.Config{Settings: settings, Logger: zap.NewNop(), Token: "simple", BcryptCost: 4})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	_, err = store.Change(t.Context(), func(as etcdauth.AuthStore) error {
		var errs []error
		for user, roles := range map[string][]string{"root": {"root"}, "u": {"r", "s"}} {
			errs = append(errs, errOf(as.UserAdd(&pb.AuthUserAddRequest{Name: user, Options: &authpb.UserAddOptions{NoPassword: true}})))
			for _, role := range roles {
				errs = append(errs, errOf(as.RoleAdd(&pb.AuthRoleAddRequest{Name: role})))
				errs = append(errs, errOf(as.UserGrantRole(&pb.AuthUserGrantRoleRequest{User: user, Role: role})))
			}
		}
		for i := range random.IntN(6) {
			start, end := keys[random.IntN(len(keys))], keys[random.IntN(len(keys))]
			if end <= start && end != "\x00" {
				end = ""
			}
			perm := &authpb.Permission{PermType: authpb.Permission_Type(random.IntN(3)), Key: []byte(start), RangeEnd: []byte(end)}
			errs = append(errs, errOf(as.RoleGrantPermission(&pb.AuthRoleGrantPermissionRequest{Name: []string{"r", "s"}[i%2], Perm: perm})))
		}
		return errors.Join(append(errs, as.AuthEnable())...)
	})
	if err != nil {
		t.Fatal(err)
	}
	_, err = store.Read(t.Context(), func(v *auth.View, _ *etcdauth.AuthInfo) error {
		view = v
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return view
}

func TestAgreesWithEtcd(t *testing.T) {
	reserved := mvcc.Span{Start: []byte("c"), End: []byte("d")}
	var cache Cache
	for seed := range uint64(300) {
		view := randomView(t, rand.New(rand.NewPCG(seed, 0)))
		rev := view.Revision()
		for _, sender := range []*etcdauth.AuthInfo{{Username: "u", Revision: rev}, {Username: "u", Revision: rev - 1}, {Username: "nobody", Revision: rev}, {}} {
			for _, key := range keys {
				for kind, want := range map[authpb.Permission_Type]bool{
					authpb.Permission_READ:  view.IsRangePermitted(sender, []byte(key), nil) != nil,
					authpb.Permission_WRITE: view.IsPutPermitted(sender, []byte(key)) != nil || reserved.Contains([]byte(key)),
				} {
					set, err := cache.Get(view, sender, kind, reserved)
					if err != nil || set.Contains([]byte(key)) != want {
						t.Fatalf("seed %d: %v of %q by %v: the set is %v, %v; want denied = %v", seed, kind, key, sender, set, err, want)
					}
				}
			}
		}
	}
}
