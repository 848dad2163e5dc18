package gateway

import (
	"context"
	"errors"
	"hash/maphash"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// clientv3 logs in before it opens any stream, and closes its watches for good if that login or its token fails in the
// wrong way. See docs/design/logins.md.

func (a authServer) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	token, rev, err := a.s.cfg.Auth.Authenticate(ctx, r)
	if err != nil {
		return nil, loginStatus(err)
	}
	return &pb.AuthenticateResponse{Header: a.s.header.at(rev), Token: token}, nil
}

// loginStatus makes a temporary failure one that clientv3 retries. The code is not enough: clientv3 drops it from
// every error whose text is exactly one of etcd's.
func loginStatus(err error) error {
	err = toStatus(err)
	if status.Code(err) != codes.Unavailable && !errors.Is(rpctypes.Error(err), rpctypes.ErrTooManyRequests) {
		return err
	}
	return status.Error(codes.Unavailable, "braid: retry the login later: "+rpctypes.ErrorDesc(err))
}

const (
	// reopensPerToken allows for the streams of one client, which share its latest token. A client that cannot log in
	// uses them up in about 0.2 s of clientv3's back-off.
	reopensPerToken = 16
	// staleTokensMax takes about 2 MiB. Beyond it, all counts start again.
	staleTokensMax = 1 << 16
)

// staleTokens counts the watch streams that were ended so that their clients would log in again.
type staleTokens struct {
	seed maphash.Seed

	mu      sync.Mutex
	reopens map[uint64]int // by the token's hash
}

func newStaleTokens() *staleTokens {
	return &staleTokens{seed: maphash.MakeSeed(), reopens: map[uint64]int{}}
}

// reopen returns the error with which to end a stream whose first watch was refused, or nil if only that watch is to be
// canceled. Other clients than clientv3 need the cancellation's reason, and so does one that keeps its token.
func (t *staleTokens) reopen(ctx context.Context, refusal error) error {
	if !errors.Is(refusal, etcdauth.ErrInvalidAuthToken) && !errors.Is(refusal, etcdauth.ErrAuthOldRevision) {
		return nil
	}
	tokens := metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC)
	if len(tokens) == 0 || len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)) == 0 {
		return nil
	}
	token := maphash.String(t.seed, tokens[0])
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.reopens[token] == reopensPerToken {
		return nil
	}
	if len(t.reopens) == staleTokensMax {
		clear(t.reopens)
	}
	t.reopens[token]++
	return status.Error(codes.Unavailable, "braid: log in again and resume the watch: "+rpctypes.ErrorDesc(toStatus(refusal)))
}
