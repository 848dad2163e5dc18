package region

import (
	"bytes"
	"context"
	"encoding/binary"

	"go.etcd.io/raft/v3"

	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/raftid"
)

// readIndexer batches requests to confirm the quorum. One ReadIndex is in flight at a time, and requests that
// come meanwhile share the next. It belongs to the group's owner.
type readIndexer struct {
	seq uint64
	ctx []byte // of the request on its way
	// term is that in which this replica led when it sent the request; 0 when it did not lead. Raft
	// forgets a leader's own request when its term ends, so an answer confirms that term.
	term    uint64
	waiting []readIndexWaiter // for the request on its way
	age     int               // ticks since it was sent
}

// readIndexWaiter is told the answer by the group's owner, and must not wait.
type readIndexWaiter func(readIndexResult)

type readIndexResult struct {
	index, term uint64
	err         error
}

// readIndexRetryTicks is when an unanswered ReadIndex is asked again: raft drops one that meets
// no leader.
const readIndexRetryTicks = 10

// ReadPoint confirms the quorum of a single-group store and returns a position that includes
// everything acknowledged before the call (S1). Any goroutine.
func (r *Replica) ReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	answered := make(chan readIndexResult, 1)
	r.mailbox.addRead(func(res readIndexResult) { answered <- res })
	var res readIndexResult
	select {
	case res = <-answered:
	case <-ctx.Done():
		return pdpb.ReadPoint{}, ctx.Err()
	}
	if res.err != nil {
		return pdpb.ReadPoint{}, res.err
	}
	if err := r.reader.awaitApplied(ctx, appliedWaiter{index: res.index}); err != nil {
		return pdpb.ReadPoint{}, err
	}
	p, _ := r.PointAt(res.index)
	return p, nil
}

// ReadIndex is the first half of ReadPoint for callers that cannot wait: done is called once, by the group's
// owner, with the index whose PointAt is the point. Any goroutine.
func (r *Replica) ReadIndex(done func(index uint64, err error)) {
	r.mailbox.addRead(func(res readIndexResult) { done(res.index, res.err) })
}

// ConfirmLeader asks a quorum whether this replica leads. done is called once, by the group's owner,
// with the term in which it did at some moment after the call; with 0 when another does. It waits until
// there is a leader, and until a split that was committed at that moment is applied: it may have taken leases
// away, and somebody else may keep their time already (L6). Any goroutine.
func (r *Replica) ConfirmLeader(done func(term uint64, err error)) {
	r.mailbox.addRead(func(res readIndexResult) {
		if res.err == nil && r.applier.splitsThrough(res.index) {
			r.ConfirmLeader(done)
			return
		}
		done(res.term, res.err)
	})
}

// readIndexContext names a request. No other request of the group may ever have the same name: raft
// counts the heartbeats that a quorum answers by it, and one that was asked earlier, by another replica
// or in an earlier life of this one, would make a deposed leader seem confirmed; so would its late
// answer be taken for one to a later question.
func readIndexContext(self raftid.ReplicaID, life, seq uint64) []byte {
	b := make([]byte, 0, 24)
	for _, v := range [...]uint64{uint64(self), life, seq} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

func (ri *readIndexer) empty() bool { return len(ri.waiting) == 0 }

// answered takes raft's answers; only the newest request's counts.
func (ri *readIndexer) answered(states []raft.ReadState) {
	for _, s := range states {
		if len(ri.waiting) > 0 && bytes.Equal(s.RequestCtx, ri.ctx) {
			for _, w := range ri.waiting {
				w(readIndexResult{index: s.Index, term: ri.term})
			}
			ri.waiting = nil
		}
	}
}

// roleChanged makes the next call ask again: the request may have gone to the old leader.
func (ri *readIndexer) roleChanged() { ri.age = readIndexRetryTicks }

func (ri *readIndexer) stop(more []readIndexWaiter) {
	for _, w := range append(ri.waiting, more...) {
		w(readIndexResult{err: ErrStopped})
	}
	ri.waiting = nil
}

// serveReadIndex asks raft for those who wait. A leader asks only once the entry that opens its
// term is applied: a single voter would answer before (A13).
func (r *Replica) serveReadIndex(h raftstore.Handle, ticks int) {
	ri := &r.readIdx
	ri.age += ticks
	if len(ri.waiting) > 0 && ri.age < readIndexRetryTicks {
		return
	}
	if h.Leader() == 0 || (r.role.Leading && r.applier.position().Index < r.role.Open) {
		return
	}
	if r.applier.splitsThrough(h.Committed()) {
		return // ConfirmLeader would have to ask again
	}
	var term uint64
	if r.leader.mayEvaluate(h) {
		term = r.role.Term
	}
	if len(ri.waiting) > 0 && term == ri.term {
		// Under a new name, the response of a slow quorum would never count.
		ri.age = 0
		h.ReadIndex(ri.ctx)
		return
	}
	ri.waiting = append(ri.waiting, r.mailbox.takeReads()...)
	if len(ri.waiting) == 0 {
		return
	}
	ri.seq++
	ri.age, ri.term = 0, term
	ri.ctx = readIndexContext(r.cfg.Replica, r.cfg.Life, ri.seq)
	if r.cfg.Mutants.NoReadQuorum && r.role.Leading {
		ri.answered([]raft.ReadState{{RequestCtx: ri.ctx}})
		return
	}
	h.ReadIndex(ri.ctx)
}
