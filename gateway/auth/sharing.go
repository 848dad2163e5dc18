package auth

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"braid/pd/pdpb"
)

// Simple tokens are kept in memory only. So that a token outlives its issuer, the issuer announces it before it
// responds, and a member that does not know a token asks the others. A member always learns a token by asking as of
// its own fence, so a late announcement cannot revive a token that a password change has ended.

// parseSimple splits a simple token; ok is false for other kinds.
func parseSimple(token string) (prefix string, number uint64, ok bool) {
	prefix, digits, _ := strings.Cut(token, ".")
	if strings.Contains(digits, ".") { // a JWT, for which ParseUint would allocate an error
		return "", 0, false
	}
	number, err := strconv.ParseUint(digits, 10, 64)
	return prefix, number, err == nil
}

func withToken(ctx context.Context, token string) context.Context {
	return metadata.NewIncomingContext(ctx, metadata.Pairs(rpctypes.TokenFieldNameGRPC, token))
}

func (s *Store) peers() []uint64 {
	if s.cfg.Peers == nil {
		return nil
	}
	return s.cfg.Peers()
}

// announce returns once a majority of the reachable members has a new token, or all calls have ended. A failure only
// means that the client may have to authenticate again.
func (s *Store) announce(ctx context.Context, token string, fence pdpb.Fence) {
	if _, _, simple := parseSimple(token); !simple || s.cfg.Announce == nil {
		return
	}
	peers := s.peers()
	broadcast(ctx, peers, (len(peers)+1)/2, func(ctx context.Context, member uint64) bool {
		return s.cfg.Announce(ctx, member, token, fence) == nil
	})
}

// Learn fetches a token that another member has announced, and returns its user.
func (s *Store) Learn(ctx context.Context, token string, fence pdpb.Fence) (string, error) {
	v, err := s.at(ctx, fence)
	if err != nil {
		return "", err
	}
	info, err := s.sender(withToken(ctx, token), v)
	if err != nil {
		return "", err
	}
	return info.Username, nil
}

// findUser asks the other members whose a token is. The name is empty if none knows.
func (s *Store) findUser(ctx context.Context, token string, fence pdpb.Fence) (user string) {
	var first sync.Once
	broadcast(ctx, s.peers(), 1, func(ctx context.Context, member uint64) bool {
		name, err := s.cfg.Owner(ctx, member, token, fence)
		if err != nil || name == "" {
			return false
		}
		first.Do(func() { user = name })
		return true
	})
	return user
}

// broadcast calls all members at once, and cancels the remaining calls when enough have succeeded.
func broadcast(ctx context.Context, members []uint64, enough int, call func(context.Context, uint64) bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	var succeeded atomic.Int64
	for _, member := range members {
		wg.Go(func() {
			if call(ctx, member) && succeeded.Add(1) >= int64(enough) {
				cancel()
			}
		})
	}
	wg.Wait()
}
