package peering

import (
	"cmp"
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/server/member/admission"
	"braid/raftstore/raftid"
	"braid/raftstore/transport"
)

const (
	// probeTimeout is the transport's shortest limit for a connection attempt. A silent member delays a start by this much.
	probeTimeout = 2 * time.Second
	// dialBackTimeout is the silence after which the transport routes around a link. A slower member is reached by the
	// transport's own next attempt.
	dialBackTimeout = 500 * time.Millisecond
)

// CheckPeers asks every member's URL whether this node may run (N0, N9, N10). It must precede FinishJoining: a
// quorum of outdated or empty members could otherwise acknowledge writes before the first connection to the rest.
func (a *Agent) CheckPeers(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, m := range a.Table().Members {
		if m.ID != a.self {
			wg.Go(func() { a.probe(ctx, m.ID, m.PeerURLs, probeTimeout) })
		}
	}
	wg.Wait()
	id := &a.view.Load().id
	if id.Outdated {
		return admission.CheckSelf(id)
	}
	return cmp.Or(a.rivals.check(id), ctx.Err())
}

// LacksCofounder reports whether this node is founding an empty cluster of two, and has not met the other founder. Such
// a cluster needs no quorum to bootstrap, but the other member may hold the data of a cluster that this one was to join.
func (a *Agent) LacksCofounder() bool {
	id := &a.view.Load().id
	if !admission.IsFounding(id) || len(id.Founders) != 2 || admission.IsRestored(id) {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.peers) == 0
}

// probe exchanges statuses with whatever responds at a member's URLs, until that succeeds at one of them.
func (a *Agent) probe(ctx context.Context, member raftid.StoreID, urls []string, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, url := range urls {
		wg.Go(func() {
			err := a.Introduce(member, func(request []byte) ([]byte, error) { return transport.Introduce(ctx, a.cfg.Dial, url, request) })
			if err != nil {
				a.log.Debug("failed to probe a peer URL", zap.String("url", url), zap.Error(err)) // the transport reports lasting failures
				return
			}
			cancel()
		})
	}
	wg.Wait()
}
