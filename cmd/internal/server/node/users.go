package node

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/server/fencehold"
	"braid/gateway/auth"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

const (
	tokenVersion = 1
	// tokenTimeout bounds a call about a token. A client whose token is rejected authenticates again.
	tokenTimeout = time.Second
	// tokenListTimeout allows for a long list from a busy member. It can delay a start.
	tokenListTimeout = 3 * tokenTimeout
)

type tokenRequest struct {
	fence pdpb.Fence
	token string
}

var tokenCodec = peercall.Binary(
	func(b []byte, r tokenRequest) []byte {
		return pdpb.AppendBytes(binary.AppendUvarint(append(b, tokenVersion), uint64(r.fence)), []byte(r.token))
	},
	func(d *pdpb.Dec) tokenRequest {
		d.Version(tokenVersion)
		return tokenRequest{pdpb.Fence(d.Uvarint()), string(d.Bytes())}
	})

// tokenMethod responds with the token's user.
type tokenMethod = peercall.Method[tokenRequest, []byte]

// These have no shared limit: members that announce tokens to each other would use up what the other's lookups need.
// The callers' request limits and the timeout bound them.
var (
	tokenOwnerCall  = tokenMethod{ID: rpcid.Token, Timeout: tokenTimeout, Request: tokenCodec, Response: peercall.Bytes()}
	tokenIssuedCall = tokenMethod{ID: rpcid.TokenIssued, Timeout: tokenTimeout, Request: tokenCodec, Response: peercall.Bytes()}
)

var tokenListCodec = peercall.Binary(
	func(b []byte, users map[string]string) []byte {
		b = binary.AppendUvarint(append(b, tokenVersion), uint64(len(users)))
		for token, user := range users {
			b = pdpb.AppendBytes(b, []byte(token))
			b = pdpb.AppendBytes(b, []byte(user))
		}
		return b
	},
	func(d *pdpb.Dec) map[string]string {
		d.Version(tokenVersion)
		users := map[string]string{}
		for range d.Len(2) { // an entry has two lengths
			token := string(d.Bytes())
			users[token] = string(d.Bytes())
		}
		return users
	})

// tokenListCall responds with the users by token. Its request has no token.
var tokenListCall = peercall.Method[tokenRequest, map[string]string]{
	ID: rpcid.TokenList, Timeout: tokenListTimeout, Request: tokenCodec, Response: tokenListCodec,
}

// tokenPeers shares auth tokens between members.
type tokenPeers struct {
	peers     *peercall.Endpoint
	directory func() *order.Directory
}

func (t tokenPeers) serve(users *auth.Store) {
	for m, serve := range map[*tokenMethod]func(context.Context, string, pdpb.Fence) (string, error){&tokenOwnerCall: users.Owner, &tokenIssuedCall: users.Learn} {
		m.Handle(t.peers, func(_ context.Context, r tokenRequest) ([]byte, error) {
			// An announced token is worth learning even if the announcer has stopped waiting.
			ctx, cancel := context.WithTimeout(t.peers.Tasks.Context(), tokenTimeout)
			defer cancel()
			user, err := serve(ctx, r.token, r.fence)
			return []byte(user), err
		})
	}
	tokenListCall.Handle(t.peers, func(ctx context.Context, r tokenRequest) (map[string]string, error) {
		return users.Tokens(ctx, r.fence)
	})
}

func (t tokenPeers) list(ctx context.Context, member uint64, fence pdpb.Fence) (map[string]string, error) {
	return tokenListCall.Call(ctx, t.peers, raftid.StoreID(member), tokenRequest{fence: fence})
}

func (t tokenPeers) call(ctx context.Context, m *tokenMethod, member uint64, r tokenRequest) (string, error) {
	to := raftid.StoreID(member)
	if d := t.directory(); d == nil || !slices.ContainsFunc(d.Stores, func(s pdpb.Store) bool { return s.ID == to }) {
		return "", nil
	}
	user, err := m.Call(ctx, t.peers, to, r)
	return string(user), peercall.RouterError(err)
}

func (t tokenPeers) owner(ctx context.Context, member uint64, token string, fence pdpb.Fence) (string, error) {
	return t.call(ctx, &tokenOwnerCall, member, tokenRequest{fence, token})
}

func (t tokenPeers) announce(ctx context.Context, member uint64, token string, fence pdpb.Fence) error {
	_, err := t.call(ctx, &tokenIssuedCall, member, tokenRequest{fence, token})
	return err
}

func (t tokenPeers) live() (ids []uint64) {
	for _, id := range t.peers.LivePeers() {
		ids = append(ids, uint64(id))
	}
	return ids
}

// openUsers makes what the gateway asks about users, and answers other nodes for its tokens.
func (n *Node) openUsers() (err error) {
	cfg, settings := n.cfg, auth.Settings(n.oracle.Settings)
	if n.tuning.wrapSettings != nil {
		settings = n.tuning.wrapSettings(n.oracle.Settings)
	}
	tokens := tokenPeers{n.peers, n.oracle.Directory}
	n.holds = fencehold.New(n.peers)
	n.users, err = auth.New(auth.Config{
		Settings: settings, Logger: n.log, Owner: tokens.owner, Token: cfg.AuthToken,
		Peers: tokens.live, Announce: tokens.announce,
		TokenTTL: time.Duration(cfg.AuthTokenTTL) * time.Second, BcryptCost: int(cfg.BcryptCost), ClientCert: cfg.ClientTLS.ClientCertAuth,
		ConfirmTimeout: n.requestTimeout(), Holds: n.holds,
	})
	if err != nil {
		return err
	}
	tokens.serve(n.users)
	return nil
}
