package node

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/raftstore/transport"
)

// tokenVersion begins the request of rpcid.Token, which rpcid.TokenIssued shares.
const tokenVersion = 1

// tokenTimeout bounds a call about a token. A client whose token is rejected authenticates again.
const tokenTimeout = time.Second

// handleTokenCall serves a method whose response is the token's user.
func (n *Node) handleTokenCall(method transport.Method, handle func(context.Context, string, pdpb.Fence) (string, error)) {
	n.net.HandleCall(method, func(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		d := pdpb.NewDec(payload)
		d.Version(tokenVersion)
		fence, token := pdpb.Fence(d.Uvarint()), string(d.Bytes())
		if err := d.Done(); err != nil {
			reply(nil, err)
			return
		}
		// Not in the worker pool: members that announce tokens to each other would hold the workers that the other's
		// lookups need. The callers' request limits and the timeout bound these goroutines.
		n.wg.Go(func() {
			ctx, cancel := context.WithTimeout(n.ctx, tokenTimeout)
			defer cancel()
			user, err := handle(ctx, token, fence)
			reply([]byte(user), err)
		})
	})
}

func (n *Node) tokenCall(ctx context.Context, method transport.Method, member uint64, token string, fence pdpb.Fence) (string, error) {
	to := raftid.StoreID(member)
	if d := n.oracle.Directory(); d == nil || !slices.ContainsFunc(d.Stores, func(s pdpb.Store) bool { return s.ID == to }) {
		return "", nil
	}
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	payload := pdpb.AppendBytes(binary.AppendUvarint([]byte{tokenVersion}, uint64(fence)), []byte(token))
	user, err := n.stores.call(ctx, to, method, payload)
	return string(user), err
}

func (n *Node) tokenOwner(ctx context.Context, member uint64, token string, fence pdpb.Fence) (string, error) {
	return n.tokenCall(ctx, rpcid.Token, member, token, fence)
}

func (n *Node) announceToken(ctx context.Context, member uint64, token string, fence pdpb.Fence) error {
	if n.table().Level < pdpb.LevelMembership {
		return nil
	}
	_, err := n.tokenCall(ctx, rpcid.TokenIssued, member, token, fence)
	return err
}

func (n *Node) tokenPeers() (peers []uint64) {
	for _, m := range n.table().Members {
		if m.ID != n.self && n.storeAlive(m.ID) {
			peers = append(peers, uint64(m.ID))
		}
	}
	return peers
}
