package transport

import (
	"encoding/binary"
	"sync/atomic"
	"time"

	"braid/internal/cursor"
	"braid/internal/raftid"
	"braid/raftstore/standing"
)

// kindClaim precedes each probe, whose own format has no room left. It carries a flags byte, and the uvarint election
// timeout in nanoseconds and index of a standing.Claim. Later releases may append to it.
const kindClaim Kind = 252

// The flags of a claim.
const (
	claimImpaired   = 1 << 0
	claimDeclared   = 1 << 1
	claimCatchingUp = 1 << 2
	claimStopping   = 1 << 3
)

func encodeClaim(c standing.Claim) []byte {
	var flags byte
	if c.Impaired {
		flags |= claimImpaired
	}
	if c.Declared {
		flags |= claimDeclared
	}
	if c.CatchingUp {
		flags |= claimCatchingUp
	}
	if c.Stopping {
		flags |= claimStopping
	}
	b := binary.AppendUvarint([]byte{flags}, uint64(c.ElectionTimeout))
	return binary.AppendUvarint(b, c.Index)
}

func decodeClaim(b []byte) (standing.Claim, error) {
	r := cursor.New(b)
	flags := r.Byte()
	c := standing.Claim{Impaired: flags&claimImpaired != 0, Declared: flags&claimDeclared != 0}
	c.CatchingUp, c.Stopping = flags&claimCatchingUp != 0, flags&claimStopping != 0
	c.ElectionTimeout = time.Duration(r.Uvarint())
	c.Index = r.Uvarint()
	if r.Failed() || c.ElectionTimeout < 0 {
		return standing.Claim{}, errMalformedLink
	}
	return c, nil
}

// peerClaim is what a peer last said of itself.
type peerClaim struct {
	last    atomic.Pointer[standing.Claim] // nil until one arrives
	absence absence
}

func (p *peer) receiveClaim(payload []byte) error {
	claim, err := decodeClaim(payload)
	if err != nil {
		return err
	}
	p.claim.last.Store(&claim)
	for {
		highest := p.t.peersIndex.Load()
		if claim.Index <= highest {
			return nil
		}
		p.t.peersIndex.CompareAndSwap(highest, claim.Index)
	}
}

// forget is for a peer that has restarted, perhaps with other flags.
func (c *peerClaim) forget() { c.last.Store(nil) }

func (c *peerClaim) load() standing.Claim {
	if claim := c.last.Load(); claim != nil {
		return *claim
	}
	return standing.Claim{}
}

// ReportClaim makes probes carry the result of claim, which must not block. It must be called before Start.
func (t *Transport) ReportClaim(claim func() standing.Claim) { t.claim = claim }

// SendClaim tells the peers of a changed claim ahead of the next heartbeats and transfers. A lost one is repeated with
// the next probe.
func (t *Transport) SendClaim() {
	claim := newFrame(kindClaim, encodeClaim(t.ownClaim()))
	for _, p := range *t.peers.Load() {
		p.links.outgoing.push(claim)
	}
}

func (t *Transport) ownClaim() standing.Claim {
	if t.claim == nil {
		return standing.Claim{}
	}
	return t.claim()
}

func (p *peer) member() standing.Member {
	return standing.Member{Alive: p.alive.Load(), Claim: p.claim.load()}
}

func (t *Transport) member(store raftid.StoreID) standing.Member {
	if store == t.cfg.Self {
		return standing.Member{Alive: true, Claim: t.ownClaim()}
	}
	if p := t.peer(store); p != nil {
		return p.member()
	}
	return standing.Member{}
}

// Members yields what this store knows of itself and of each peer.
func (t *Transport) Members(yield func(standing.Member) bool) {
	if !yield(t.member(t.cfg.Self)) {
		return
	}
	for _, p := range *t.peers.Load() {
		if !yield(p.member()) {
			return
		}
	}
}

// Standing returns the standing of a store, as this one sees it.
func (t *Transport) Standing(store raftid.StoreID) standing.Standing {
	return standing.Of(t.member(store), t.Members)
}

// Avoid reports whether requests that have a choice should prefer another store.
func (t *Transport) Avoid(store raftid.StoreID) bool { return t.Standing(store) != standing.Normal }

// IsLastChoice reports whether a store is a last choice for leadership.
func (t *Transport) IsLastChoice(store raftid.StoreID) bool {
	return standing.IsLastChoice(t.member(store), t.Members)
}

// LocalIsLastChoice is IsLastChoice for this store.
func (t *Transport) LocalIsLastChoice() bool { return t.IsLastChoice(t.cfg.Self) }

// HighestIndex returns the highest index that this store or a peer has claimed.
func (t *Transport) HighestIndex() uint64 { return max(t.peersIndex.Load(), t.ownClaim().Index) }
