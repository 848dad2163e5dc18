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
	for {
		v := s.current()
		if !v.on {
			return nil
		}
		peers := s.peers()
		errs := make([]error, len(peers))
		var wg sync.WaitGroup
		for i, member := range peers {
			wg.Go(func() {
				users, err := list(ctx, member, v.fence)
				errs[i] = errors.Join(err, s.acceptAll(ctx, v, users))
			})
		}
		wg.Wait()
		if s.current() == v || ctx.Err() != nil { // an outdated view accepts no token
			return errors.Join(errs...)
		}
	}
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
