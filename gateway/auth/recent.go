package auth

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	etcdauth "go.etcd.io/etcd/server/v3/auth"

	"braid/pd/pdpb"
)

const (
	// tokenTTLDefault is etcd's.
	tokenTTLDefault = 5 * time.Minute
	// recentTokensMax keeps a list of tokens to about 2 MiB. Those that were used last go first.
	recentTokensMax = 1 << 16
	// tokenListsMax bounds the lists that a starting member requests from another: one, one after it has caught up with
	// the settings, and one for a concurrent change. A token that it misses is fetched when a client uses it.
	tokenListsMax = 3
)

// recentTokens records when simple tokens were last used, because etcd's store cannot list them. Only that store says
// whether one is valid.
type recentTokens struct {
	ttl time.Duration

	mu    sync.Mutex
	used  map[string]time.Time
	swept time.Time
}

func (r *recentTokens) touch(token string) {
	if _, _, simple := parseSimple(token); !simple {
		return
	}
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used[token] = now
	if now.Sub(r.swept) > r.ttl {
		r.sweepLocked(now)
	}
}

func (r *recentTokens) sweepLocked(now time.Time) {
	maps.DeleteFunc(r.used, func(_ string, used time.Time) bool { return now.Sub(used) > r.ttl })
	r.swept = now
}

func (r *recentTokens) list() []string {
	r.mu.Lock()
	r.sweepLocked(time.Now())
	used := maps.Clone(r.used)
	r.mu.Unlock()
	tokens := slices.SortedFunc(maps.Keys(used), func(a, b string) int { return used[b].Compare(used[a]) })
	return tokens[:min(len(tokens), recentTokensMax)]
}

// Tokens returns the users of the simple tokens that this node knows, by token, as of a fence at least.
func (s *Store) Tokens(ctx context.Context, fence pdpb.Fence) (map[string]string, error) {
	users := map[string]string{}
	for _, token := range s.recent.list() {
		user, err := s.Owner(ctx, token, fence)
		if err != nil {
			return nil, err
		}
		if user != "" {
			users[token] = user
		}
	}
	return users, nil
}

// CopyTokens learns the tokens of the reachable members, on which list calls Tokens. A member does so when it starts,
// or a rolling restart would lose the tokens of idle clients. After an error, those may have to log in again.
func (s *Store) CopyTokens(ctx context.Context, list func(ctx context.Context, member uint64, fence pdpb.Fence) (map[string]string, error)) error {
	peers := s.peers()
	errs := make([]error, len(peers))
	var wg sync.WaitGroup
	for i, member := range peers {
		wg.Go(func() {
			errs[i] = s.copyFrom(ctx, func(fence pdpb.Fence) (map[string]string, error) { return list(ctx, member, fence) })
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// copyFrom learns the tokens of one member. It asks again if a listed user was added or got a new password meanwhile,
// since only a list as of that change shows which of the user's tokens are valid.
func (s *Store) copyFrom(ctx context.Context, list func(pdpb.Fence) (map[string]string, error)) error {
	for range tokenListsMax {
		v := s.current()
		if !v.on {
			return nil
		}
		users, err := list(v.fence)
		if err := errors.Join(err, s.acceptAll(ctx, v, users)); err != nil {
			return err
		}
		now := s.current()
		changed := func(user string) bool { return !now.keepsTokens(v, user) }
		if now == v || !slices.ContainsFunc(slices.Collect(maps.Values(users)), changed) {
			break
		}
	}
	return nil
}

func (s *Store) acceptAll(ctx context.Context, v *View, users map[string]string) error {
	for token, user := range users {
		_, err := s.accept(ctx, v, token, user)
		if err != nil && !errors.Is(err, etcdauth.ErrAuthFailed) { // which is for a user that is newer than v
			return err
		}
	}
	return nil
}
