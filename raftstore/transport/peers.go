package transport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/internal/raftid"
)

func (t *Transport) peer(id raftid.StoreID) *peer { return (*t.peers.Load())[id] }

// SetPeers replaces the set of peers. New ones are dialed. Those that are missing are disconnected and reported
// to OnDown.
//
// Changed URLs are used for the next connection. As in etcd, working streams stay open: a member's URL is updated
// before the member moves, and a mistyped one must not cost the quorum that is needed to correct it.
//
// Unusable URLs are skipped and reported in the error; the rest takes effect. A peer without a usable URL
// is still accepted, and reached over connections that it or a relay opens.
func (t *Transport) SetPeers(urls map[raftid.StoreID][]string) error {
	removed, err := t.replacePeers(urls)
	for _, p := range removed {
		p.remove()
		if p.alive.Swap(false) {
			for _, f := range t.down {
				f(p.id)
			}
		}
	}
	return err
}

func (t *Transport) replacePeers(urls map[raftid.StoreID][]string) (removed []*peer, err error) {
	t.peersMu.Lock()
	defer t.peersMu.Unlock()
	old := *t.peers.Load()
	next := make(map[raftid.StoreID]*peer, len(urls))
	var added []*peer
	for id, list := range urls {
		if id == t.cfg.Self {
			continue
		}
		addrs, invalid := t.addresses(id, list)
		err = errors.Join(err, invalid)
		p := old[id]
		switch {
		case p == nil:
			p = newPeer(t, id)
			p.addrs.Store(&addrs)
			added = append(added, p)
		case len(addrs) > 0 && !slices.Equal(addrs, *p.addrs.Load()):
			p.addrs.Store(&addrs)
			p.retry()
		}
		next[id] = p
	}
	t.peers.Store(&next)
	t.routes.setPeers(slices.Collect(maps.Keys(next)))
	for _, p := range added {
		t.connectLocked(p)
	}
	for id, p := range old {
		if next[id] == nil {
			removed = append(removed, p)
		}
	}
	return removed, err
}

func (t *Transport) addresses(id raftid.StoreID, urls []string) (addrs []address, invalid error) {
	if len(urls) == 0 {
		return nil, fmt.Errorf("transport: store %s has no peer URL", id)
	}
	var known []address // kept, because they remember what their hosts resolved to
	if p := t.peer(id); p != nil {
		known = *p.addrs.Load()
	}
	for _, u := range urls {
		if i := slices.IndexFunc(known, func(a address) bool { return a.url == u }); i >= 0 {
			addrs = append(addrs, known[i])
			continue
		}
		a, err := t.cfg.address(u)
		if err != nil {
			invalid = errors.Join(invalid, fmt.Errorf("transport: peer URL %q of store %s: %w", u, id, err))
			continue
		}
		addrs = append(addrs, a)
	}
	return addrs, invalid
}

func (t *Transport) connectLocked(p *peer) {
	if !t.started.Load() || t.ctx.Err() != nil {
		return
	}
	if !t.watching {
		t.watching = true
		t.wg.Go(t.watch)
		t.wg.Go(t.serveTunnels)
	}
	t.wg.Go(p.keepLink)
	t.wg.Go(p.sendFrames)
	t.wg.Go(p.sendCalls)
}

// ConnectedFor returns how long a peer has been alive without interruption. It is zero for a peer that is down
// or unknown, and the longest possible duration for this store.
func (t *Transport) ConnectedFor(id raftid.StoreID) time.Duration {
	if id == t.cfg.Self {
		return 1<<63 - 1
	}
	p := t.peer(id)
	if p == nil {
		return 0
	}
	p.life.Lock()
	defer p.life.Unlock()
	if !p.alive.Load() {
		return 0
	}
	return max(time.Since(p.life.since), 1)
}

// DownSince returns when a peer was declared down. It is zero for one that is alive, or was never heard in this run.
func (t *Transport) DownSince(id raftid.StoreID) time.Time {
	p := t.peer(id)
	if p == nil {
		return time.Time{}
	}
	p.life.Lock()
	defer p.life.Unlock()
	if p.alive.Load() {
		return time.Time{}
	}
	return p.life.since
}

// Disconnect ends all streams to and from a peer, which then has to pass the handshake again.
func (t *Transport) Disconnect(id raftid.StoreID) {
	if p := t.peer(id); p != nil {
		p.disconnect()
	}
}

// Recheck must be called when Admit begins to refuse a peer. If the peer was admitted without history, Recheck
// repeats the handshake in the background and disconnects the peer unless it passes (N0). A peer that has just
// completed its first start keeps its streams.
func (t *Transport) Recheck(id raftid.StoreID) {
	t.peersMu.Lock()
	defer t.peersMu.Unlock()
	p := t.peer(id)
	if p == nil || t.ctx.Err() != nil || !p.greetedFresh.Swap(false) {
		return
	}
	t.wg.Go(p.recheck)
}

func (p *peer) recheck() {
	ctx, cancel := context.WithTimeout(p.ctx, p.t.cfg.connectTimeout())
	defer cancel()
	fresh := p.t.cfg.Fresh
	wasFresh := fresh != nil && fresh()
	_, free, err := p.openAny(ctx, methodCalls, p.t.Route(p.id))
	if err != nil && wasFresh && !fresh() {
		// This store's own registration may have overtaken its greeting, which then looked like a wiped store's.
		_, free, err = p.openAny(ctx, methodCalls, p.t.Route(p.id))
	}
	if err != nil {
		p.t.log.Info("disconnecting a peer that failed a repeated handshake", zap.Stringer("store", p.id), zap.Error(err))
		p.disconnect()
		return
	}
	free()
}

func (p *peer) session() context.Context {
	p.life.Lock()
	defer p.life.Unlock()
	return p.life.session
}

func (p *peer) disconnect() {
	p.life.Lock()
	defer p.life.Unlock()
	p.life.endSession()
	p.life.session, p.life.endSession = context.WithCancel(p.ctx)
}

func (p *peer) retry() {
	signal(p.retryLink)
	signal(p.retryFrames)
	signal(p.retryCalls)
}
