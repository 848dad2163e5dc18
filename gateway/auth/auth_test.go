package auth_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"braid/gateway/auth"
	"braid/gateway/auth/authtest"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// nodes returns stores of several nodes of one group.
func nodes(t *testing.T, n int) ([]*auth.Store, []*authtest.Node) {
	t.Helper()
	g := authtest.NewGroup()
	stores, known := make([]*auth.Store, n), make([]*authtest.Node, n)
	for i := range stores {
		known[i] = &authtest.Node{Group: g, Revision: func() mvcc.Revision { return 7 }}
		var err error
		stores[i], err = auth.New(auth.Config{
			Settings: known[i], Logger: zap.NewNop(), Token: "simple", TokenTTL: time.Minute, BcryptCost: 4,
			Peers: func() (others []uint64) {
				for member := range stores {
					if member != i {
						others = append(others, uint64(member))
					}
				}
				return others
			},
			Owner: func(ctx context.Context, member uint64, token string, fence pdpb.Fence) (string, error) {
				return stores[member].Owner(ctx, token, fence)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { stores[i].Close() })
	}
	return stores, known
}

func change(t *testing.T, ctx context.Context, s *auth.Store, do func(etcdauth.AuthStore) error) {
	t.Helper()
	if _, err := s.Change(ctx, do); err != nil {
		t.Fatal(err)
	}
}

func addUser(name, password string) func(etcdauth.AuthStore) error {
	return func(as etcdauth.AuthStore) error {
		_, err := as.UserAdd(&pb.AuthUserAddRequest{Name: name, Password: password}) // it hashes what is not hashed
		return err
	}
}

func grant(user, role string) func(etcdauth.AuthStore) error {
	return func(as etcdauth.AuthStore) error {
		_, err := as.UserGrantRole(&pb.AuthUserGrantRoleRequest{User: user, Role: role})
		return err
	}
}

// enable makes root and a user who may put key k, and turns authentication on.
func enable(t *testing.T, s *auth.Store) {
	t.Helper()
	ctx := t.Context()
	change(t, ctx, s, addUser("root", "pw"))
	change(t, ctx, s, grant("root", "root"))
	change(t, ctx, s, addUser("u", "pw"))
	change(t, ctx, s, func(as etcdauth.AuthStore) error { _, err := as.RoleAdd(&pb.AuthRoleAddRequest{Name: "r"}); return err })
	change(t, ctx, s, func(as etcdauth.AuthStore) error {
		_, err := as.RoleGrantPermission(&pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{Key: []byte("k"), PermType: authpb.Permission_READWRITE}})
		return err
	})
	change(t, ctx, s, grant("u", "r"))
	change(t, ctx, s, etcdauth.AuthStore.AuthEnable)
}

// login returns a context with a user's token.
func login(t *testing.T, s *auth.Store, user, password string) context.Context {
	t.Helper()
	token, rev, err := s.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: user, Password: password})
	if err != nil || rev != 7 {
		t.Fatalf("authenticate %s: revision %d, %v", user, rev, err)
	}
	return metadata.NewIncomingContext(t.Context(), metadata.Pairs("token", token))
}

// put says whether a put of k is permitted, under a fence at least.
func put(ctx context.Context, s *auth.Store, least pdpb.Fence) (pdpb.Fence, error) {
	return s.Check(ctx, least, func(v *auth.View, info *etcdauth.AuthInfo) error { return v.IsPutPermitted(info, []byte("k")) })
}

func TestTokenOnOtherNodes(t *testing.T) {
	stores, _ := nodes(t, 2)
	enable(t, stores[0])
	ctx := login(t, stores[0], "u", "pw")
	for range 2 { // the second time it is known
		if _, err := put(ctx, stores[1], 0); err != nil {
			t.Errorf("on a node that has not given out the token: %v", err)
		}
	}
	if _, err := put(metadata.NewIncomingContext(t.Context(), metadata.Pairs("token", "abcdefghijklmnop.0")), stores[1], 0); !errors.Is(err, etcdauth.ErrInvalidAuthToken) {
		t.Errorf("a made-up token: %v", err)
	}
	root := login(t, stores[1], "root", "pw")
	change(t, root, stores[1], func(as etcdauth.AuthStore) error {
		_, err := as.UserChangePassword(&pb.AuthUserChangePasswordRequest{Name: "u", Password: "other"})
		return err
	})
	for i, s := range stores {
		if _, err := put(ctx, s, 0); !errors.Is(err, etcdauth.ErrInvalidAuthToken) {
			t.Errorf("node %d, after the password was changed: %v", i, err)
		}
		if _, err := put(root, s, 0); err != nil {
			t.Errorf("node %d: root's token: %v", i, err)
		}
	}
	change(t, root, stores[1], func(as etcdauth.AuthStore) error { as.AuthDisable(); return nil })
	if _, err := put(ctx, stores[0], 0); err != nil {
		t.Errorf("while authentication is off: %v", err)
	}
	change(t, t.Context(), stores[1], etcdauth.AuthStore.AuthEnable)
	if _, err := put(root, stores[1], 0); !errors.Is(err, etcdauth.ErrInvalidAuthToken) {
		t.Errorf("a token from before authentication was off: %v", err)
	}
}

// TestHeldBack lets a node that has not heard of a revocation say under which fence its answer holds, and look again
// when somebody knows a higher one.
func TestHeldBack(t *testing.T) {
	stores, known := nodes(t, 2)
	enable(t, stores[0])
	ctx, root := login(t, stores[1], "u", "pw"), login(t, stores[0], "root", "pw")
	before, err := put(ctx, stores[1], 0)
	if err != nil {
		t.Fatal(err)
	}
	release := known[1].Hold()
	change(t, root, stores[0], func(as etcdauth.AuthStore) error {
		_, err := as.UserRevokeRole(&pb.AuthUserRevokeRoleRequest{Name: "u", Role: "r"})
		return err
	})
	if fence, err := put(ctx, stores[1], 0); err != nil || fence != before {
		t.Errorf("before it hears: fence %d, %v; want %d", fence, err, before)
	}
	done := make(chan error, 1)
	go func() {
		_, err := put(ctx, stores[1], before+1)
		done <- err
	}()
	release()
	if err := <-done; !errors.Is(err, etcdauth.ErrPermissionDenied) {
		t.Errorf("under the new fence: %v", err)
	}
}

// TestTurnedOffAndOn ends the tokens also of a node that learns of both at once.
func TestTurnedOffAndOn(t *testing.T) {
	stores, known := nodes(t, 2)
	enable(t, stores[0])
	u, root := login(t, stores[1], "u", "pw"), login(t, stores[0], "root", "pw")
	release := known[1].Hold()
	change(t, root, stores[0], func(as etcdauth.AuthStore) error { as.AuthDisable(); return nil })
	change(t, t.Context(), stores[0], etcdauth.AuthStore.AuthEnable)
	release()
	if _, err := put(u, stores[1], 0); !errors.Is(err, etcdauth.ErrInvalidAuthToken) {
		t.Errorf("a token from before authentication was off: %v", err)
	}
	if _, err := put(login(t, stores[1], "u", "pw"), stores[1], 0); err != nil {
		t.Errorf("a new token: %v", err)
	}
	list, err := stores[1].Settings(t.Context())
	for _, x := range list {
		if x.Name == "auth/disabled" {
			t.Error("a snapshot has what etcd does not know")
		}
	}
	if err != nil || len(list) == 0 {
		t.Error(list, err)
	}
}

// TestClientGoneMeanwhile: two requests with one token of another node, whose client has gone by the time that it is
// known whose it is.
func TestClientGoneMeanwhile(t *testing.T) {
	g := authtest.NewGroup()
	store := func(owner func(context.Context, uint64, string, pdpb.Fence) (string, error)) *auth.Store {
		s, err := auth.New(auth.Config{Settings: &authtest.Node{Group: g, Revision: func() mvcc.Revision { return 7 }}, Logger: zap.NewNop(),
			Peers: func() []uint64 { return []uint64{0} }, Owner: owner, Token: "simple", TokenTTL: time.Minute, BcryptCost: 4})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		return s
	}
	first := store(nil)
	enable(t, first)
	for range 20 { // it takes chance: a select between two channels that are both ready
		ctx, cancel := context.WithCancel(login(t, first, "u", "pw"))
		var both, done sync.WaitGroup
		both.Add(2)
		s := store(func(ctx context.Context, _ uint64, token string, fence pdpb.Fence) (string, error) {
			user, err := first.Owner(ctx, token, fence)
			both.Done()
			both.Wait()
			cancel()
			return user, err
		})
		for range 2 {
			done.Go(func() {
				if _, err := put(ctx, s, 0); err != nil {
					t.Error(err)
				}
			})
		}
		done.Wait()
	}
}

// TestOvertaken evaluates a change anew when another one came first.
func TestOvertaken(t *testing.T) {
	stores, known := nodes(t, 2)
	first := true
	known[0].BeforeChange = func() {
		if first {
			first = false
			change(t, t.Context(), stores[1], addUser("a", "pw"))
		}
	}
	if _, err := stores[0].Change(t.Context(), addUser("a", "pw")); !errors.Is(err, etcdauth.ErrUserAlreadyExist) {
		t.Errorf("a user whom somebody else has added meanwhile: %v", err)
	}
	first = true
	change(t, t.Context(), stores[0], func(as etcdauth.AuthStore) error {
		_, err := as.UserDelete(&pb.AuthUserDeleteRequest{Name: "a"})
		if err == nil && first {
			known[0].BeforeChange = func() { known[0].BeforeChange = nil; change(t, t.Context(), stores[1], addUser("b", "pw")) }
			first = false
		}
		return err
	})
	_, err := stores[1].Read(t.Context(), func(v *auth.View, _ *etcdauth.AuthInfo) error {
		if l, err := v.UserList(&pb.AuthUserListRequest{}); err != nil || len(l.Users) != 1 || l.Users[0] != "b" || v.Revision() != 4 {
			t.Errorf("in the end: %v, revision %d, %v", l, v.Revision(), err)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// TestBadAlarm: what is no alarm does not keep a node from starting, nor from knowing the others.
func TestBadAlarm(t *testing.T) {
	stores, known := nodes(t, 1)
	a := &pb.AlarmMember{MemberID: 1, Alarm: pb.AlarmType_NOSPACE}
	if _, _, err := stores[0].SetAlarm(t.Context(), a, true); err != nil {
		t.Fatal(err)
	}
	fence, _ := known[0].Settings()
	if _, err := known[0].ChangeSettings(t.Context(), fence+1, []pdpb.Setting{{Name: "alarm/\xff", Value: []byte{}}}); err != nil {
		t.Fatal(err)
	}
	if got := stores[0].Alarms(); len(got) != 1 || !proto.Equal(got[0], a) {
		t.Errorf("alarms %v, want %v", got, a)
	}
}
