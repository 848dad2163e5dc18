package auth_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"go.uber.org/zap"

	"braid/gateway/auth"
	"braid/gateway/auth/authtest"
	"braid/pd/pdpb"
)

// busyPeer is a member at which settings change during each request about its tokens.
type busyPeer struct {
	t        *testing.T
	store    *auth.Store
	root     context.Context
	change   func(call int) func(etcdauth.AuthStore) error
	requests int
	// local is another member, which learns of each change before it gets the response.
	local *auth.Store
}

// busyRequestsMax ends a test in which the requests would go on forever.
const busyRequestsMax = 20

func newBusyPeer(t *testing.T, change func(call int) func(etcdauth.AuthStore) error) *busyPeer {
	stores, known := nodes(t, 1)
	enable(t, stores[0])
	p := &busyPeer{t: t, store: stores[0], root: login(t, stores[0], "root", "pw"), change: change}
	var err error
	p.local, err = auth.New(auth.Config{
		Settings: &authtest.Node{Group: known[0].Group, Revision: known[0].Revision}, Logger: zap.NewNop(),
		Token: "simple", TokenTTL: time.Minute, BcryptCost: 4, Peers: func() []uint64 { return []uint64{0} },
		Owner: func(ctx context.Context, _ uint64, token string, fence pdpb.Fence) (string, error) {
			defer p.changeSettings()
			return p.store.Owner(ctx, token, fence)
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.local.Close() })
	return p
}

func (p *busyPeer) changeSettings() {
	if p.requests++; p.requests >= busyRequestsMax {
		return
	}
	_, err := p.store.Change(p.root, p.change(p.requests))
	if err = errors.Join(err, p.local.Sync(p.root)); err != nil {
		p.t.Error(err)
	}
}

func (p *busyPeer) list(ctx context.Context, _ uint64, fence pdpb.Fence) (map[string]string, error) {
	defer p.changeSettings()
	return p.store.Tokens(ctx, fence)
}

func newRole(call int) func(etcdauth.AuthStore) error { return addRole(fmt.Sprint("role", call)) }

func newPassword(call int) func(etcdauth.AuthStore) error {
	return func(as etcdauth.AuthStore) error {
		_, err := as.UserChangePassword(&pb.AuthUserChangePasswordRequest{Name: "u", Password: fmt.Sprint("pw", call)})
		return err
	}
}

func TestTokenIsAdoptedDuringChanges(t *testing.T) {
	p := newBusyPeer(t, newRole)
	if _, err := put(login(t, p.store, "u", "pw"), p.local, 0); err != nil {
		t.Errorf("while a role is added: %v", err)
	}
	p = newBusyPeer(t, newPassword)
	if _, err := put(login(t, p.store, "u", "pw"), p.local, 0); !errors.Is(err, etcdauth.ErrInvalidAuthToken) {
		t.Errorf("while its password is changed: %v", err)
	}
}

func TestTokensAreCopiedDuringChanges(t *testing.T) {
	p := newBusyPeer(t, newRole)
	login(t, p.store, "u", "pw")
	if err := p.local.CopyTokens(t.Context(), p.list); err != nil {
		t.Fatal(err)
	}
	if users, err := p.local.Tokens(t.Context(), 0); err != nil || len(users) != 2 || p.requests != 1 {
		t.Errorf("copied %v (%v) in %d requests, want two tokens in one", users, err, p.requests)
	}
}

func TestCopyingTokensEnds(t *testing.T) {
	p := newBusyPeer(t, newPassword)
	password := "pw"
	err := p.local.CopyTokens(t.Context(), func(ctx context.Context, member uint64, fence pdpb.Fence) (map[string]string, error) {
		if _, _, err := p.store.Authenticate(ctx, &pb.AuthenticateRequest{Name: "u", Password: password}); err != nil {
			return nil, err
		}
		password = fmt.Sprint("pw", p.requests+1)
		return p.list(ctx, member, fence)
	})
	if err != nil {
		t.Fatal(err)
	}
	if users, err := p.local.Tokens(t.Context(), 0); err != nil || len(users) != 1 || p.requests != 3 {
		t.Errorf("copied %v (%v) in %d requests, want root's token in three", users, err, p.requests)
	}
}
