package region

import (
	"context"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// mailbox connects the group's owner to all other goroutines. They leave requests, order items and ticks in it, which
// the owner takes at the start of a turn. The owner leaves its status in it at the end of a turn.
//
// It bounds the requests, and refuses them at once if the replica does not lead. No callback runs under its lock.
type mailbox struct {
	cfg *Config
	lim *Limits

	recentTerm atomic.Uint64 // the leader's term in cfg.Recent, or 0
	spare      []*Write      // the buffer that the owner took last; only take uses it

	mu struct {
		sync.Mutex
		mail
		reads     []readIndexWaiter // that need a ReadIndex which is not sent yet
		installed *Position         // of a snapshot that has replaced the state
		// queueCount and queueBytes cover the writes and metaWrites that are admitted and not yet proposed or refused.
		queueCount, queueBytes int
		awake                  bool // lease timers run for this region
		stopped                bool
		status
	}
}

// mail is what the owner takes from the mailbox.
type mail struct {
	writes []*Write
	metas  []*metaWrite
	txns   []txnRequest
	items  []pdpb.Item
	floors []*floorRequest
	ticks  int

	// These stay in the mailbox too.
	durable uint64 // the applied index that the engine holds durably
	leading bool
	leader  raftid.StoreID
}

// status is what the owner publishes after each turn.
type status struct {
	report   pdpb.Report
	reportOK bool
	log      committedLog
	backlog  backlog
	stats    Stats
	busy     bool // something waits for time to pass, so ticks must wake the group
}

func newMailbox(cfg *Config) *mailbox { return &mailbox{cfg: cfg, lim: &cfg.Limits} }

// Write hands a write to the leader. If this replica does not lead, or its queue is full, the write is not executed and
// w.Reply is called at once.
func (m *mailbox) Write(w *Write) {
	w.size = writeSize(w)
	ahead := m.aheadOfWrite(w)
	m.mu.Lock()
	refusal := m.admit(w.size)
	if refusal == nil && ahead == nil {
		m.mu.writes = append(m.mu.writes, w)
	}
	first := len(m.mu.writes) == 1
	m.mu.Unlock()
	switch {
	case refusal != nil:
		w.Reply(nil, refusal)
	case ahead != nil:
		m.cfg.ReadAhead(ahead) // which ends with finishAhead
	case first:
		m.cfg.Wake() // the owner takes all writes at once
	}
}

// writeSize is what a write counts for in the queue.
func writeSize(w *Write) int {
	if w.Import != nil {
		return 64 + w.Import.Size()
	}
	return 64 + proto.Size(w.Txn)
}

// checkLeading returns the refusal for any request to the leader, or nil. The caller holds mu.
func (m *mailbox) checkLeading() *regionpb.Error {
	switch {
	case m.mu.stopped:
		return ErrStopped
	case !m.mu.leading:
		return &regionpb.Error{Code: regionpb.NotLeader, Leader: m.mu.leader}
	}
	return nil
}

// admit counts a request into the queue, or returns its refusal. An empty queue takes any size. The caller holds mu.
func (m *mailbox) admit(size int) *regionpb.Error {
	if refusal := m.checkLeading(); refusal != nil {
		return refusal
	}
	if m.mu.queueCount >= m.lim.QueueCountMax || m.mu.queueBytes+size > m.lim.QueueBytesMax && m.mu.queueCount > 0 {
		return regionpb.ErrorOf(regionpb.TooManyRequests)
	}
	m.mu.queueCount++
	m.mu.queueBytes += size
	return nil
}

// dequeued frees the room of requests that were proposed or refused.
func (m *mailbox) dequeued(n, bytes int) {
	if n == 0 {
		return
	}
	m.mu.Lock()
	m.mu.queueCount -= n
	m.mu.queueBytes -= bytes
	m.mu.Unlock()
}

// finishAhead lets a request go on whose keys were read ahead. A write joins the others only now, and keeps its values
// if the queue has room for them. A lock request has been waiting in the lock table.
func (m *mailbox) finishAhead(a *ReadAhead) {
	w := a.write
	m.mu.Lock()
	stopped := m.mu.stopped
	if w != nil && !stopped {
		if m.mu.queueBytes+a.valueBytes <= m.lim.QueueBytesMax {
			w.ahead, w.size, m.mu.queueBytes = a, w.size+a.valueBytes, m.mu.queueBytes+a.valueBytes
		}
		m.mu.writes = append(m.mu.writes, w)
	}
	wake := !stopped && (w == nil || len(m.mu.writes) == 1)
	m.mu.Unlock()
	if wake {
		m.cfg.Wake()
	} else if w != nil && stopped {
		m.dequeued(1, w.size)
		w.Reply(nil, ErrStopped)
	}
}

func (m *mailbox) addMeta(w *metaWrite) {
	m.mu.Lock()
	refusal := m.admit(w.size())
	if refusal == nil {
		m.mu.metas = append(m.mu.metas, w)
	}
	m.mu.Unlock()
	if refusal != nil {
		w.done(refusal)
		return
	}
	m.cfg.Wake()
}

// endsRoom times more requests may wait to end locks than to take them. A dropped release would leave its keys locked
// until the lock expires.
const endsRoom = 4

func (m *mailbox) addTxn(q txnRequest) {
	room := m.lim.LocksMax
	if q.lock == nil && q.prepare == nil && q.split == nil && q.freeze == nil {
		room *= endsRoom
	}
	m.mu.Lock()
	refusal := m.checkLeading()
	if refusal == nil && len(m.mu.txns) >= room {
		refusal = regionpb.ErrorOf(regionpb.TooManyRequests)
	}
	if refusal == nil {
		m.mu.txns = append(m.mu.txns, q)
		if q.lock != nil {
			// Counted at once, because the host reports a failed store only to replicas that have locks.
			m.mu.stats.Locks++
		}
	}
	m.mu.Unlock()
	switch {
	case refusal != nil:
		q.refuse(refusal)
	case q.lock != nil && q.lock.ahead != nil:
		m.cfg.ReadAhead(q.lock.ahead) // which ends by waking the group
	default:
		m.cfg.Wake()
	}
}

// addRead has w called with the result of a ReadIndex that is sent after this call.
func (m *mailbox) addRead(w readIndexWaiter) {
	var refusal error
	m.mu.Lock()
	switch {
	case m.mu.stopped:
		refusal = ErrStopped
	case len(m.mu.reads) >= m.lim.QueueCountMax:
		refusal = regionpb.ErrorOf(regionpb.TooManyRequests)
	default:
		m.mu.reads = append(m.mu.reads, w)
	}
	m.mu.Unlock()
	if refusal != nil {
		w(readIndexResult{err: refusal})
		return
	}
	m.cfg.Wake()
}

// Deliver hands over order items from the stream, and is idempotent. Items for which there is no room are dropped.
// Wanted then says from where to deliver again, unless the log's seals bring them first.
func (m *mailbox) Deliver(items []pdpb.Item) {
	m.mu.Lock()
	room := max(0, m.lim.ItemsMax-len(m.mu.items))
	m.mu.items = append(m.mu.items, items[:min(room, len(items))]...)
	stopped := m.mu.stopped
	m.mu.Unlock()
	if !stopped {
		m.cfg.Wake()
	}
}

// Tick advances the replica's clock. It wakes the group only if something waits for time to pass.
func (m *mailbox) Tick() {
	m.mu.Lock()
	m.mu.ticks++
	busy := m.mu.busy && !m.mu.stopped
	m.mu.Unlock()
	if busy {
		m.cfg.Wake()
	}
}

// DurableAt reports that the engine holds a position durably, so that the log below it may be truncated (D6).
func (m *mailbox) DurableAt(position []byte) error {
	p, err := regionpb.DecodePosition(position)
	if err != nil {
		return err
	}
	m.mu.Lock()
	advanced := p.Index > m.mu.durable
	m.mu.durable = max(m.mu.durable, p.Index)
	stopped := m.mu.stopped
	m.mu.Unlock()
	if advanced && !stopped {
		m.cfg.Wake() // an idle replica would keep its log, and a few entries can be large
	}
	return nil
}

// RaiseFloor records that versions superseded at or below rev will be removed (C1). It returns the revision up to which
// the caller may remove them now. That is below rev while the replica is not resolved through rev.
func (m *mailbox) RaiseFloor(ctx context.Context, rev mvcc.Revision) (mvcc.Revision, error) {
	q := &floorRequest{rev: rev, done: make(chan mvcc.Revision, 1)}
	m.mu.Lock()
	if m.mu.stopped {
		m.mu.Unlock()
		return 0, ErrStopped
	}
	m.mu.floors = append(m.mu.floors, q)
	m.mu.Unlock()
	m.cfg.Wake()
	select {
	case floor, ok := <-q.done:
		if !ok {
			return 0, ErrStopped
		}
		return floor, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// KeepAwake says whether lease timers run for this region. Its group must not sleep while they do (B12).
func (m *mailbox) KeepAwake(on bool) {
	m.mu.Lock()
	m.mu.awake = on
	m.mu.Unlock()
}

// BuildReport returns what is committed here, for pd (P1, P2). It returns false until the log has been read, and in
// single-group mode.
func (m *mailbox) BuildReport() (pdpb.Report, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.report, m.mu.reportOK
}

// Leader returns the store of the group's leader, or 0 if that is unknown, and whether this replica leads.
func (m *mailbox) Leader() (leader raftid.StoreID, here bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.leader, m.mu.leading
}

func (m *mailbox) stats() Stats {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.mu.stats
	s.Queued = m.mu.queueCount
	return s
}

func (m *mailbox) durableIndex() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.durable
}

// take empties the mailbox. Two buffers of writes take turns, so the owner must clear one before it takes the next.
func (m *mailbox) take() mail {
	m.mu.Lock()
	taken := m.mu.mail
	m.mu.mail = mail{writes: m.spare[:0], durable: taken.durable, leading: taken.leading, leader: taken.leader}
	m.mu.Unlock()
	m.spare = taken.writes
	return taken
}

func (m *mailbox) takeReads() []readIndexWaiter {
	m.mu.Lock()
	defer m.mu.Unlock()
	reads := m.mu.reads
	m.mu.reads = nil
	return reads
}

// swapInstalled passes a snapshot's position from its sink to the owner.
func (m *mailbox) swapInstalled(p *Position) *Position {
	m.mu.Lock()
	defer m.mu.Unlock()
	p, m.mu.installed = m.mu.installed, p
	return p
}

// publish copies s, which the owner reuses.
func (m *mailbox) publish(s *status) {
	m.mu.Lock()
	defer m.mu.Unlock()
	ends := append(m.mu.log.ends[:0], s.log.ends...)
	m.mu.status = *s
	m.mu.log.ends, m.mu.busy = ends, s.busy || len(m.mu.reads) > 0
	for i := range m.mu.txns {
		if m.mu.txns[i].lock != nil {
			m.mu.stats.Locks++
		}
	}
}

func (m *mailbox) setLeader(leader raftid.StoreID, here bool) {
	m.mu.Lock()
	m.mu.leader, m.mu.leading = leader, here
	m.mu.Unlock()
}

func (m *mailbox) useRecent(t recentTerm) { m.recentTerm.Store(t.term) }

func (m *mailbox) idle() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.mu.writes)+len(m.mu.metas)+len(m.mu.txns)+len(m.mu.items)+len(m.mu.floors)+len(m.mu.reads) == 0 && !m.mu.awake
}

// stop refuses all later requests, and returns the reads that wait.
func (m *mailbox) stop() []readIndexWaiter {
	m.mu.Lock()
	m.mu.stopped = true
	m.mu.Unlock()
	return m.takeReads()
}
