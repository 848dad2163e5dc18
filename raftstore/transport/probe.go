package transport

import (
	"context"
	"encoding/binary"
	"time"

	"braid/internal/cursor"
	"braid/internal/raftid"
	"braid/raftstore/route"
)

// The flags of a probe. Unknown ones are ignored.
const (
	probeStalled      = 1 << 0 // the sender cannot write; see Config.Stalled
	probeTwoWay       = 1 << 1 // the sender's probes on this link are known to arrive
	probeDiskFull     = 1 << 2 // see ReportDiskFull
	probeAcknowledges = 1 << 3 // the sender can write, and receives probes on the other link
	probeNoResponse   = 1 << 4
	probeBusy         = 1 << 5 // see route.Table.Busy
	probeComplains    = 1 << 7 // see Complain
)

// queueProbe puts the claim first, so that the peer has it by the time that the probe makes this store count as up.
func (p *peer) queueProbe(q *sendQueue, flags byte) {
	q.push(newFrame(kindClaim, encodeClaim(p.t.ownClaim())), p.probe(flags))
}

// probe adds this store's state to flags.
func (p *peer) probe(flags byte) frame {
	t := p.t
	if t.cfg.Stalled != nil && t.cfg.Stalled() {
		flags = flags&^probeAcknowledges | probeStalled
	}
	if t.diskFull != nil && t.diskFull() {
		flags |= probeDiskFull
	}
	if t.routes.busy() {
		flags |= probeBusy
	}
	if p.path.slow.Load() {
		flags |= probeComplains
	}
	b := []byte{flags}
	for _, id := range t.routes.missing() {
		b = binary.AppendUvarint(b, uint64(id))
	}
	return newFrame(kindProbe, b)
}

func decodeProbe(b []byte) (flags byte, missing []raftid.StoreID, err error) {
	r := cursor.New(b)
	flags = r.Byte()
	for r.More() {
		missing = append(missing, raftid.StoreID(r.Uvarint()))
	}
	if r.Failed() {
		return 0, nil, errMalformedLink
	}
	return flags, missing, nil
}

// probeFlags returns what the next probe on the outgoing link says about the links.
func (r *routes) probeFlags(id raftid.StoreID) (flags byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.table.Works(id, route.Direct) {
		flags |= probeTwoWay
	}
	if r.table.Acknowledges(id) {
		flags |= probeAcknowledges
	}
	if !r.table.NeedsResponse(id) {
		flags |= probeNoResponse
	}
	return flags
}

// sendProbes sends the outgoing link's frames, and a probe at least once in each ping interval. Late in the interval,
// the probe joins a batch of heartbeats, which saves a message.
func (p *peer) sendProbes(ctx context.Context, s messageStream) error {
	q, interval := p.links.outgoing, p.t.cfg.PingInterval
	due := time.NewTimer(0)
	defer due.Stop()
	var last time.Time
	pad := padder{peer: p}
	for {
		probe := true
		select {
		case <-ctx.Done():
			return nil
		case <-due.C:
		case <-p.probeNow:
		case <-q.some:
			probe = time.Since(last) > interval*3/5 // at the default rate, a heartbeat falls into the rest
		}
		if probe {
			last = time.Now()
			due.Reset(interval)
			pad.queue(q)
			p.queueProbe(q, p.t.routes.probeFlags(p.id))
		}
		if err := p.sendQueued(s, StreamLink, q); err != nil {
			return err
		}
	}
}

// takeResponse handles a probe on the outgoing link.
func (p *peer) takeResponse(flags byte, missing []raftid.StoreID) {
	p.links.confirmOutgoing()
	p.path.linkAnswered()
	if flags&probeTwoWay == 0 {
		return
	}
	p.t.routes.probed(p.id, route.Outgoing, missing)
	if flags&probeStalled == 0 {
		p.reached()
	}
}

// takeProbe handles a probe on an incoming link, whose queue is q.
func (p *peer) takeProbe(q *sendQueue, pad *padder, flags byte, missing []raftid.StoreID) {
	if flags&probeNoResponse == 0 {
		pad.queue(q)
		p.queueProbe(q, probeTwoWay)
	}
	if flags&probeTwoWay != 0 {
		p.t.routes.probed(p.id, route.Incoming, missing)
	}
	acknowledged := flags&probeAcknowledges != 0
	if acknowledged {
		p.links.confirmOutgoing()
	}
	counts := p.t.routes.acknowledged(p.id, acknowledged)
	if counts {
		p.reached()
	}
	if flags&probeStalled != 0 {
		p.stalled()
	}
}

// use notes a message to the peer whose loss would matter.
func (p *peer) use() {
	wasIdle := p.t.routes.used(p.id)
	if wasIdle {
		signal(p.probeNow)
	}
}

// answered notes a response to a call on a direct connection.
func (p *peer) answered() {
	healthy := p.t.routes.answered(p.id)
	if healthy {
		p.reached()
	}
}
