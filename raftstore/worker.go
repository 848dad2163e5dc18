package raftstore

import (
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"braid/internal/cursor"
	"braid/internal/raftid"
	"braid/raftstore/raftwire"
)

// runQueue holds the replicas that have something to do, urgent ones first. It is bounded by the
// number of replicas: each is in it at most once.
type runQueue struct {
	mu     sync.Mutex
	some   *sync.Cond
	urgent []*replica
	ring   []*replica // a ring; its length is a power of two
	head   int
	count  int
	closed bool
}

func (q *runQueue) init() {
	q.some = sync.NewCond(&q.mu)
	q.ring = make([]*replica, 64)
}

func (q *runQueue) push(r *replica) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if r.urgent {
		q.urgent = append(q.urgent, r)
	} else {
		if q.count == len(q.ring) {
			bigger := make([]*replica, 2*len(q.ring))
			n := copy(bigger, q.ring[q.head:])
			copy(bigger[n:], q.ring[:q.head])
			q.ring, q.head = bigger, 0
		}
		q.ring[(q.head+q.count)&(len(q.ring)-1)] = r
		q.count++
	}
	q.some.Signal()
}

// pop takes the next replica. With wait it waits for one; it returns nil when there is none, or
// when the queue is closed.
func (q *runQueue) pop(wait bool) *replica {
	q.mu.Lock()
	defer q.mu.Unlock()
	for {
		switch {
		case q.closed:
			return nil
		case len(q.urgent) > 0:
			r := q.urgent[0]
			q.urgent = append(q.urgent[:0], q.urgent[1:]...)
			return r
		case q.count > 0:
			r := q.ring[q.head]
			q.ring[q.head] = nil
			q.head = (q.head + 1) & (len(q.ring) - 1)
			q.count--
			return r
		case !wait:
			return nil
		}
		q.some.Wait()
	}
}

func (q *runQueue) close() {
	q.mu.Lock()
	q.closed = true
	q.some.Broadcast()
	q.mu.Unlock()
}

// A worker's round has up to roundTurns turns of groups while the queue has any, a busy group perhaps several,
// and sends what they want sent together, a batch of at most about batchBytes to each store. It ends early when
// something was left for its end roundMax ago.
const (
	roundTurns = 64
	roundMax   = 2 * time.Millisecond
	batchBytes = 512 << 10
)

// outbox collects a worker's messages by store, and what is left for the end of its round.
type outbox struct {
	store   *Store
	batches map[destination]*outBatch
	later   []Deferred
	since   time.Time // the first of later is there
	out     Output
	mixed   bool // the batches are a convoy, which pd's messages join (Y8)
}

func newOutbox(s *Store) *outbox { return &outbox{store: s, batches: make(map[destination]*outBatch)} }

type destination struct {
	store      raftid.StoreID
	heartbeats bool // see Transport.SendHeartbeats
}

// keepsLeader reports whether a message belongs to heartbeats or elections.
func keepsLeader(t raftpb.MessageType) bool {
	switch t {
	case raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgVote, raftpb.MsgVoteResp:
		return true
	case raftpb.MsgTimeoutNow: // it must not overtake the heartbeat that tells a learner of its promotion
		return true
	}
	return false
}

type outBatch struct {
	raftwire.Builder
	urgent bool
	// catchUp means that the batch has entries of earlier turns, which only a follower that lags still needs.
	catchUp bool
	// apps are the replicas whose appends are in the batch: raft is told when it is dropped.
	apps []unsent
}

type unsent struct {
	r  *replica
	to raftid.ReplicaID
}

func (s *Store) work() {
	box := newOutbox(s)
	defer func() {
		if v := recover(); v != nil {
			box.runLater() // of other groups
			// Raft and the machines panic when this replica cannot go on (I3, D2). The worker
			// ends with its group still taken, so nothing touches the group again.
			if err, ok := v.(error); ok && errors.Is(err, ErrLogRegressed) {
				s.fail(err)
				return
			}
			s.fail(fmt.Errorf("raftstore: %v\n%s", v, debug.Stack()))
		}
	}()
	for {
		r := s.queue.pop(true)
		if r == nil {
			return
		}
		for n := 1; r != nil; n++ {
			s.turn(r, box)
			if n == roundTurns || len(box.later) > 0 && time.Since(box.since) > roundMax {
				break
			}
			r = s.queue.pop(false)
		}
		box.flush()
		box.runLater()
	}
}

// TakeBusiest returns the group that has had a worker for the longest time since the last call, and that time. A group
// has one worker at most, so this shows a limit that the CPU use of a large machine hides. pd's group is left out.
func (s *Store) TakeBusiest() (group raftid.GroupID, worked time.Duration) {
	s.groups.RLock()
	defer s.groups.RUnlock()
	for id, r := range s.groups.byID {
		took := time.Duration(r.worked.Swap(0))
		if took > worked && !r.urgent {
			group, worked = id, took
		}
	}
	return group, worked
}

// runLater runs what was left for the end of the round, each once, whatever becomes of it.
func (b *outbox) runLater() {
	for i, d := range b.later {
		if b.later[i] = nil; d != nil {
			d.Run()
		}
	}
	b.later = b.later[:0]
}

// turn drives one group once.
func (s *Store) turn(r *replica, box *outbox) {
	in := r.take()
	if in == nil {
		r.release(false)
		return
	}
	var deferred LogStore
	if r.urgent {
		deferred, in.Assembling = s.convoy.depart(box)
	}
	s.stats.turns.Add(1)
	out := &box.out
	out.Reset()
	r.lastBeforeTurn = r.group.LastIndex()
	began := time.Now()
	r.group.Process(in, out)
	r.worked.Add(int64(time.Since(began)))
	if in.Trim {
		r.trims.Add(1)
	}
	summoned, coupled, summons := in.Summoned, out.Coupled, out.Summoned
	if !r.urgent {
		// Only a leader has a prepare to append, and pd's next cut waits for every summoned turn.
		summons = slices.DeleteFunc(summons, func(id raftid.GroupID) bool {
			other := s.replica(id)
			return other == nil || !other.status().Leading
		})
	}
	if coupled {
		box.flush() // earlier messages of the region go first
	} else {
		box.add(r, out)
	}
	if summoned || coupled {
		s.convoy.join(r, out)
	}
	if box.mixed = false; deferred != nil {
		deferred.Kick()
	}
	if len(out.Later) > 0 {
		if len(box.later) == 0 {
			box.since = time.Now()
		}
		box.later = append(box.later, out.Later...)
	}
	for _, snap := range out.Snapshots {
		s.sendSnapshot(r, snap)
	}
	for _, sink := range out.Discard {
		s.closeSink(r, sink)
		r.endStaging()
	}
	if out.Install != nil {
		s.installSnapshot(r, out.Install)
	}
	if out.Detached != nil {
		s.runDetached(r, out.Detached)
	}
	r.publish()
	if awake := !r.group.Asleep(); awake != r.ticking {
		r.ticking = awake
		s.setAwake(r, awake)
	}
	r.release(out.Again)
	switch {
	case len(summons) > 0 && summoned:
		s.summon(summons, box) // this turn is still awaited, so that cannot end the wait
		if s.convoy.await(-1) {
			s.finishConvoy(box)
		}
	case len(summons) > 0:
		s.summon(summons, box)
	case summoned && s.convoy.await(-1), !summoned && coupled && s.convoy.await(0):
		s.finishConvoy(box)
	}
}

// add puts a group's messages into the batches. pd's leave at once, ahead of the others (B9).
func (b *outbox) add(r *replica, out *Output) {
	for _, m := range out.Messages {
		to := raftid.ReplicaID(m.GetTo())
		if batch := b.batch(r, to, keepsLeader(m.GetType())); batch != nil {
			batch.AddMessage(r.id, m)
			if m.GetType() == raftpb.MsgApp {
				batch.apps = append(batch.apps, unsent{r, to})
				batch.catchUp = batch.catchUp || len(m.GetEntries()) > 0 && m.GetIndex() < r.lastBeforeTurn
			}
			b.store.stats.messages.Add(1)
		}
	}
	for _, c := range out.Controls {
		// A heartbeat that arrived after the request to sleep would wake the follower again. A resignation
		// must overtake the entries that are stuck.
		if batch := b.batch(r, c.To, c.Kind == ControlQuiesce || c.Kind == ControlResigned); batch != nil {
			addControl(&batch.Builder, r.id, c)
			b.store.stats.messages.Add(1)
		}
	}
	if r.urgent {
		b.flush()
	}
}

func (b *outbox) batch(r *replica, to raftid.ReplicaID, heartbeats bool) *outBatch {
	store, ok := r.group.StoreOf(to)
	if !ok || b.store.cfg.Transport == nil {
		return nil
	}
	id := destination{store, heartbeats}
	batch := b.batches[id]
	if batch == nil {
		batch = new(outBatch)
		b.batches[id] = batch
	}
	if batch.Len() > 0 && (batch.Len() > batchBytes || r.urgent != batch.urgent && !b.mixed) {
		// A cut that overtook its entries would time out the sooner. But a slow follower's backlog must not fill pd's lane.
		batch.urgent = batch.urgent || b.mixed && !batch.catchUp
		b.send(id, batch)
	}
	batch.urgent = r.urgent
	return batch
}

func (b *outbox) flush() {
	for id, batch := range b.batches {
		if batch.Len() > 0 {
			b.send(id, batch)
		}
	}
}

func (b *outbox) send(to destination, batch *outBatch) {
	pieces := batch.Take()
	if to.heartbeats {
		b.store.cfg.Transport.SendHeartbeats(to.store, pieces...) // Raft repeats what is dropped, or lets a transfer time out
	} else if !b.store.cfg.Transport.SendRaft(to.store, batch.urgent, pieces...) {
		for _, u := range batch.apps {
			u.r.post(func(m *mail) {
				if len(m.in.Unreachable) < controlsMax {
					m.in.Unreachable = append(m.in.Unreachable, u.to)
				}
			})
		}
	}
	clear(batch.apps)
	batch.apps, batch.catchUp = batch.apps[:0], false
}

// receive takes a batch from another store.
func (s *Store) receive(from raftid.StoreID, b cursor.Pieces) {
	batch, err := raftwire.NewBatch(b)
	if err != nil {
		s.log.Warn("rejected a batch of Raft messages", zap.Stringer("from", from), zap.Error(err))
		return
	}
	// A convoy is scheduled once all of it is in the mailboxes.
	convoy := convoyOf(batch)
	if convoy != nil {
		defer s.summon(convoy, nil)
	}
	for {
		it, ok := batch.Next()
		if !ok {
			break
		}
		r := s.replica(it.Group)
		if r == nil {
			continue // not here yet, or not any more
		}
		if err = s.receiveItem(from, r, it, convoy == nil); err != nil {
			break
		}
	}
	if err == nil {
		err = batch.Err()
	}
	if err != nil {
		s.log.Warn("failed to decode the rest of a batch of Raft messages", zap.Stringer("from", from), zap.Error(err))
	}
}

func (s *Store) receiveItem(from raftid.StoreID, r *replica, it raftwire.Item, schedule bool) error {
	switch it.Kind {
	case raftwire.KindMessage:
		m, err := it.Message()
		if err != nil {
			return err
		}
		if m.GetType() == raftpb.MsgSnap {
			return nil // snapshots have streams of their own
		}
		r.deliver(from, m, it.Body.Len(), schedule)
	case raftwire.KindControl:
		c, err := decodeControl(it.Body.View())
		if err != nil {
			return err
		}
		r.deliverControl(from, c)
	}
	return nil
}
