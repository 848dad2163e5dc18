package region

import (
	"bytes"
	"context"
	"encoding/binary"

	"go.etcd.io/raft/v3"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
)

// readIndexer batches requests to confirm the quorum. One ReadIndex is in flight at a time, and requests that
// come meanwhile share the next. It belongs to the group's owner.
type readIndexer struct {
	seq uint64
	ctx []byte // of the request in flight
	// term is the one in which this replica led when it sent the request, or 0. Raft forgets a leader's own request
	// when its term ends, so a response confirms that term.
	term    uint64
	waiting []readIndexWaiter // for the request in flight
	age     int               // ticks since it was sent
}

// readIndexWaiter is called by the group's owner, and must not block.
type readIndexWaiter func(readIndexResult)

type readIndexResult struct {
	index, term uint64
	err         error
}

// readIndexRetryTicks is how long a ReadIndex waits before it is repeated. Raft drops one that finds no leader.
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
// owner, with the index to pass to PointAt. Any goroutine.
func (r *Replica) ReadIndex(done func(index uint64, err error)) {
	r.mailbox.addRead(func(res readIndexResult) { done(res.index, res.err) })
}

// ConfirmLeader asks a quorum whether this replica leads. The group's owner calls done once, with a term in which it
// led at some moment after the call, or with 0 if another replica leads. That waits until there is a leader, and until
// every split that was committed at that moment is applied, because the new region's leader may already run the timers
// of some leases (L6). Any goroutine.
func (r *Replica) ConfirmLeader(done func(term uint64, err error)) {
	r.mailbox.addRead(func(res readIndexResult) {
		if res.err == nil && r.applier.splitsThrough(res.index) {
			r.ConfirmLeader(done)
			return
		}
		done(res.term, res.err)
	})
}

// readIndexContext returns a name that is unique among all requests of the group, across replicas and restarts. Raft
// matches responses by it, so late responses to an earlier request of the same name could confirm a deposed leader.
func readIndexContext(self raftid.ReplicaID, life, seq uint64) []byte {
	b := make([]byte, 0, 24)
	for _, v := range [...]uint64{uint64(self), life, seq} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

func (ri *readIndexer) empty() bool { return len(ri.waiting) == 0 }

// answered takes Raft's responses, and ignores those to earlier requests.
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

// serveReadIndex sends or repeats a ReadIndex for the waiters. A leader first applies the entry that opens its term,
// because Raft would confirm a single voter before that (A13).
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
	h.ReadIndex(ri.ctx)
}
