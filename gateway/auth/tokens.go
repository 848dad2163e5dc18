package auth

import (
	"context"
	"fmt"
	"maps"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/grpc/metadata"

	"braid/pd/pdpb"
)

// tokenNumber ends every simple token, which looks like etcd's: LETTERS.NUMBER. etcd takes the number for a log index
// and waits until it has applied that. With a large one, a client that returns to etcd would hang instead of logging in.
const tokenNumber = 0

// keepsTokens reports whether no change between an earlier view and v has ended a user's tokens.
func (v *View) keepsTokens(earlier *View, user string) bool {
	since, exists := v.tokensSince[user]
	return exists && since <= earlier.fence
}

// tokensSince computes that field of a new view. kept has the users whose tokens outlive the last view.
func tokensSince(v *View, kept map[string]pdpb.Fence) map[string]pdpb.Fence {
	if !v.on {
		return nil
	}
	since := usersSince(v, nil)
	maps.Copy(since, kept)
	return since
}

// assign makes a token valid here; false if a change since v has ended its user's tokens. Other changes do not matter,
// or a stream of them would starve logins.
func (s *Store) assign(v *View, prefix string, number uint64, user string) (token string, ok bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.view.Load()
	if now != v && !now.keepsTokens(v, user) {
		return "", false, nil
	}
	ctx := context.WithValue(context.Background(), etcdauth.AuthenticateParamIndex{}, number)
	ctx = context.WithValue(ctx, etcdauth.AuthenticateParamSimpleTokenPrefix{}, prefix)
	resp, err := now.Authenticate(ctx, user, "") // whoever calls this has seen the password
	if err != nil {
		return "", false, err
	}
	s.recent.touch(resp.Token)
	return resp.Token, true, nil
}

// adopt makes the token of a request valid here if another member knows it.
func (s *Store) adopt(ctx context.Context, v *View) bool {
	token := tokenOf(ctx)
	_, _, simple := parseSimple(token)
	if !simple || s.cfg.Owner == nil {
		return false
	}
	user := s.findUser(ctx, token, v.fence)
	if user == "" {
		return false
	}
	ok, err := s.accept(ctx, v, token, user)
	return ok && err == nil
}

// accept makes a token valid here, whose user another member has named as of v's fence at least.
func (s *Store) accept(ctx context.Context, v *View, token, user string) (ok bool, err error) {
	prefix, number, simple := parseSimple(token)
	if !simple {
		return false, etcdauth.ErrInvalidAuthToken
	}
	s.adopting.Lock()
	defer s.adopting.Unlock()
	if info, err := v.named(withToken(ctx, token)); err == nil && info != nil {
		return true, nil // of another request with the same token
	}
	_, ok, err = s.assign(v, prefix, number, user)
	return ok, err
}

// Owner says whose a token is that this node knows, as of a fence at least; an empty name means nobody's.
func (s *Store) Owner(ctx context.Context, token string, fence pdpb.Fence) (string, error) {
	v, err := s.at(ctx, fence)
	if err != nil {
		return "", err
	}
	info, err := v.named(withToken(ctx, token))
	if err != nil || info == nil {
		return "", nil
	}
	return info.Username, nil
}

// tokenOf returns the token of a request, as etcd's auth store finds it.
func tokenOf(ctx context.Context) string {
	for _, name := range [...]string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger} {
		if v := metadata.ValueFromIncomingContext(ctx, name); len(v) > 0 {
			return strings.TrimPrefix(v[0], "Bearer ")
		}
	}
	return ""
}

// forget ends the tokens that do not outlive a change from one state to another: all when authentication is or was off, else
// those of users that are gone or have another password. It returns the other users' part of old.tokensSince. Called
// with mu held.
func (s *Store) forget(old *View, now *records) (kept map[string]pdpb.Fence) {
	if !old.on {
		return nil
	}
	if !now.UnsafeReadAuthEnabled() || string(now.values[disabledName]) != string(old.records.values[disabledName]) {
		_ = old.Close() // has no error
		return nil
	}
	kept = map[string]pdpb.Fence{}
	// etcd's auth store does so when it changes a password itself.
	var store etcdauth.AuthStore
	for _, u := range old.records.GetAllUsers() {
		name := string(u.Name)
		if n := now.UnsafeGetUser(name); n != nil && string(n.Password) == string(u.Password) {
			kept[name] = old.tokensSince[name]
			continue
		}
		if store == nil {
			store = over(old.records.edit(), s.tokens, s.cfg.BcryptCost)
		}
		if _, err := store.UserChangePassword(&pb.AuthUserChangePasswordRequest{Name: name}); err != nil {
			panic(fmt.Sprintf("auth: user %q is there and is not found: %v", name, err))
		}
	}
	return kept
}
