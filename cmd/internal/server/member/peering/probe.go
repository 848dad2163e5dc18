package peering

import (
	"cmp"
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/server/member/admission"
	"braid/internal/raftid"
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

// FoundingObstacle says what this node must wait for before it founds an empty cluster, or returns "".
func (a *Agent) FoundingObstacle() string {
	id := &a.view.Load().id
	contacts, _ := a.rivals.recent()
	for key, c := range contacts {
		if key.dialed && admission.IsPredecessor(id, key.store, c.status) {
			return "waiting until no member of the previous cluster runs at a founder's peer URL"
		}
	}
	// A cluster of two needs no quorum to bootstrap, but the other member may hold the data of one that this node was to join.
	if !admission.IsFounding(id) || len(id.Founders) != 2 || admission.IsRestored(id) {
		return ""
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.peers) == 0 {
		return "waiting for the other founder; to join a running member, this one needs an empty directory and --initial-cluster-state=existing"
	}
	return ""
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
