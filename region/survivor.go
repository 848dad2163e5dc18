package region

import (
	"braid/mvcc"
	"braid/pd/pdpb"
)

// heardItem is the newest item that reached an Intake, whether or not it had room for it.
type heardItem struct {
	n    uint64
	last mvcc.Revision
}

// backlog says why the item after applied is not applied.
type backlog struct {
	applied uint64
	lacks   pdpb.Lack
	first   mvcc.Revision // of that item, if it is held
	heard   heardItem
}

func (in *Intake) backlog() backlog {
	b := backlog{applied: in.item, heard: in.heard}
	it, held := in.items[in.item+1]
	if !held {
		if _, sealed := in.droppedSeal(); !sealed {
			b.lacks = pdpb.LacksItem
		}
		return b
	}
	if it.Upto > in.Last() || it.Upto > in.index && in.at(it.Upto).term != it.UptoTerm {
		b.lacks = pdpb.LacksEntry
	}
	b.first = it.Base + 1
	for _, d := range it.Decisions {
		if d.Commit {
			b.first = min(b.first, d.Rev)
		}
	}
	return b
}

// backlog returns the published backlog, and whether items have been delivered that it does not cover.
func (m *mailbox) backlog() (b backlog, delivered bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.backlog, len(m.mu.items) > 0
}

// Survivor describes the applied state for online recovery. It need not be flushed. Any goroutine.
func (r *Replica) Survivor() pdpb.Survivor {
	_, announced, subscribed := r.cfg.Order.State(r.id) // first: what it announces has been delivered
	b, delivered := r.mailbox.backlog()
	applied := r.reader.status()
	s := pdpb.Survivor{Holder: r.id, Item: applied.item, FirstMissing: applied.resolved + 1, HeardItem: b.heard.n, HeardRevision: b.heard.last}
	if b.applied != s.Item || delivered || b.lacks == pdpb.LacksItem && (!subscribed || announced <= s.Item) {
		return s
	}
	if s.Lacks = b.lacks; b.first != 0 {
		s.FirstMissing = b.first
	}
	return s
}

// Recover returns the first position of a recovered region that takes its keys over from a stopped replica. Prepared
// attempts are left behind, because pd aborted those that were open (U6).
func Recover(d pdpb.Descriptor, from *Position) Position {
	p := InitialPosition(d, from.Revision)
	p.Cut, p.Fence, p.Floor = from.Cut, from.Fence, from.Floor
	if floor := d.Recovered.Floor; floor != 0 {
		p.Revision, p.Floor = floor, floor
	}
	return p
}
