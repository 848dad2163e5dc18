package pd

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/pd/early"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
)

// earlyInboxMax bounds the early parts and the responses that wait for the owner. Both may be dropped: regions also
// report, and an inquiry asks again.
const earlyInboxMax = 1024

// waitingMax bounds the regions that wait for a cut to end, because the next cut waits for their turns.
const waitingMax = 32

// earlyCuts connects the cores of package early to a replica's log. It belongs to the group's owner, except for group
// and in.
type earlyCuts struct {
	r        *Replica
	proposer early.Proposer
	notice   raftstore.Notice // the newest
	// stoppedAt is the undecided cut before which apply has stopped.
	stoppedAt *raftpb.Entry
	inquiry   *early.Inquiry // into stoppedAt
	recorded  bool           // this term has proposed the inquiry's outcome
	// trailing says that the last applied cut may be early, so that a follower may be waiting for its successor.
	// successorDue says that one is to be proposed now (Y4).
	trailing, successorDue bool
	// lazyIndex is the last early cut of this term. Followers learn of its commit from the notice.
	lazyIndex uint64
	lazy      bool // it is the last committed entry

	group atomic.Pointer[pdpb.Descriptor] // pd's own, while early parts are welcome
	in    struct {
		sync.Mutex
		busy    bool            // an early cut is in flight, and the next may be one too
		waiting []pdpb.RegionID // for that to end
		parts   []pdpb.Report
		fates   []fateResponse
	}
}

type fateResponse struct {
	entries []pdpb.EntryID
	fates   []pdpb.Fate
}

// NeedsCommit implements raftstore.StateMachine.
func (r *Replica) NeedsCommit() bool { return !r.early.lazy }

// EarlyGroup returns pd's configuration if it is led here and takes early parts, and otherwise nil.
func (h *Host) EarlyGroup() *pdpb.Descriptor {
	if r := h.replica.Load(); r != nil {
		return r.early.group.Load()
	}
	return nil
}

// OfferEarly takes an early part from a local leader. It does not wake pd's group: the region's turn is coupled to
// one of it (Y8).
func (h *Host) OfferEarly(part pdpb.Report) {
	r := h.replica.Load()
	if r == nil {
		return
	}
	in := &r.early.in
	in.Lock()
	defer in.Unlock()
	if len(in.parts) < earlyInboxMax {
		in.parts = append(in.parts, part)
	}
}

// AwaitCut returns true if an early cut is in flight. The region then gets a turn before the next cut is proposed.
func (h *Host) AwaitCut(id pdpb.RegionID) bool {
	r := h.replica.Load()
	if r == nil {
		return false
	}
	in := &r.early.in
	in.Lock()
	defer in.Unlock()
	if !in.busy || len(in.waiting) >= waitingMax {
		return false
	}
	if !slices.Contains(in.waiting, id) {
		in.waiting = append(in.waiting, id)
	}
	return true
}

// serveFates handles order.MethodFates, which needs no replica of pd.
func (h *Host) serveFates(payload []byte) ([]byte, error) {
	entries, err := order.DecodeFatesRequest(payload)
	if err != nil {
		return nil, err
	}
	if h.cfg.Replica.Fates == nil {
		return order.AppendFates(nil, make([]pdpb.Fate, len(entries))), nil
	}
	return order.AppendFates(nil, h.cfg.Replica.Fates(entries)), nil
}

// reset follows a change of role, or a snapshot. Only the proposer may keep a cut on its own, and only in its term (Y3).
func (c *earlyCuts) reset() {
	c.proposer = early.Proposer{}
	c.stoppedAt, c.inquiry, c.recorded, c.lazyIndex, c.lazy = nil, nil, false, 0, false
	c.successorDue = true
}

func (c *earlyCuts) takeInbox() {
	c.in.Lock()
	defer c.in.Unlock()
	if c.r.role.Leading {
		for _, part := range c.in.parts {
			c.proposer.Offer(part)
		}
	}
	for _, response := range c.in.fates {
		c.learn(response)
	}
	c.in.parts, c.in.fates = c.in.parts[:0], nil
}

func (c *earlyCuts) learn(response fateResponse) {
	for i := 0; i < len(response.fates) && c.inquiry != nil; i++ {
		c.inquiry.Learn(response.entries[i], response.fates[i])
	}
}

// outcome returns whether a committed entry is to be applied, skipped or waited for.
func (c *earlyCuts) outcome(h raftstore.Handle, e *raftpb.Entry) early.Outcome {
	c.stoppedAt = nil
	id := raftstore.Notice{Index: e.GetIndex(), Term: e.GetTerm()}
	if entryKind(e) != entryEarlyCut || id == c.notice {
		return early.Kept
	}
	if c.proposer.Keeps(id.Index) {
		h.Notify(id)
		return early.Kept
	}
	for i := id.Index + 1; i <= h.Committed(); i++ {
		next, err := h.Entries(i, i+1, 1)
		if err != nil || len(next) == 0 {
			panic(fmt.Sprintf("pd: log entry %d: %v", i, err))
		}
		if outcome := decisionOf(next[0]); outcome != early.Undecided {
			return outcome
		}
	}
	c.stoppedAt = e
	return early.Undecided
}

// passed is called when an entry has been applied or skipped.
func (c *earlyCuts) passed(e *raftpb.Entry, outcome early.Outcome) {
	r, kind := c.r, entryKind(e)
	if decisionOf(e) != early.Undecided {
		c.trailing = kind == entryEarlyCut && outcome == early.Kept
	}
	if kind != entryEarlyCut {
		return
	}
	c.inquiry = nil
	if r.role.Leading && r.cfg.Metrics.EarlyCut != nil {
		r.cfg.Metrics.EarlyCut(outcome)
	}
	if c.proposer.Pending() != e.GetIndex() {
		return
	}
	ordinary, held := c.proposer.End()
	if outcome == early.Dropped {
		r.cutter.Undo(ordinary)
	}
	for i := range held {
		r.verdict(r.cutter.Offer(r.machine.Core(), &held[i]))
	}
}

// decide proposes the record that an undecided cut needs, if any.
func (c *earlyCuts) decide(h raftstore.Handle, in *taken) {
	r := c.r
	if in.tick {
		c.proposer.Tick()
		c.successorDue = true
	}
	if in.hasten {
		c.proposer.Step(h.Committed())
	}
	switch {
	case !r.role.Leading:
	case c.proposer.Overdue():
		if proposeEntry(h, &Entry{Drop: true}) {
			c.proposer.Dropping(r.cfg.Limits.EarlyPauseTicks)
		}
	case c.stoppedAt != nil && c.stoppedAt.GetIndex() < r.role.Open && h.Committed() >= r.role.Open && !c.recorded:
		// Not before the opening entry commits: the log might hold a record of an earlier leader.
		// A report suggests that a region has a new leader, which will know.
		switch c.inquire(in.hasten || len(in.reports) > 0) {
		case early.Kept:
			c.recorded = proposeEntry(h, &Entry{Cut: &order.CutProposal{}})
		case early.Dropped:
			c.recorded = proposeEntry(h, &Entry{Drop: true})
		}
	}
}

// proposeEntry returns false if raft refused the entry for now.
func proposeEntry(h raftstore.Handle, e *Entry) bool {
	_, _, err := h.Propose(e.Append(nil))
	if err != nil && !errors.Is(err, raftstore.ErrDropped) {
		panic(fmt.Sprintf("pd: propose: %v", err))
	}
	return err == nil
}

// inquire asks the local replicas about the inherited cut, and the remote ones at first and if again is set (Y6).
func (c *earlyCuts) inquire(again bool) early.Outcome {
	if c.inquiry == nil {
		e, err := DecodeEntry(c.stoppedAt.GetData())
		if err != nil {
			panic(fmt.Sprintf("pd: entry %d: %v", c.stoppedAt.GetIndex(), err))
		}
		c.inquiry, again = early.NewInquiry(e.Awaited()), true
	}
	if fates, open := c.r.cfg.Fates, c.inquiry.Open(); fates != nil {
		c.learn(fateResponse{open, fates(open)})
	}
	outcome := c.inquiry.Outcome()
	if outcome == early.Undecided && again && c.r.cfg.Net != nil {
		c.askRemote(c.inquiry.Open())
	}
	return outcome
}

func (c *earlyCuts) askRemote(entries []pdpb.EntryID) {
	r, request := c.r, order.AppendFatesRequest(nil, entries)
	asked := []raftid.StoreID{r.cfg.Store}
	for _, e := range entries {
		for _, peer := range r.machine.regions[e.Region].Peers {
			if slices.Contains(asked, peer.Store) {
				continue
			}
			asked = append(asked, peer.Store)
			r.cfg.Net.Call(peer.Store, order.MethodFates, request, func(response []byte, err error) {
				var fates []pdpb.Fate
				if err == nil {
					fates, err = order.DecodeFates(response, len(entries))
				}
				if err != nil {
					return // asked again at the next step
				}
				c.in.Lock()
				if len(c.in.fates) < earlyInboxMax {
					c.in.fates = append(c.in.fates, fateResponse{entries, fates})
				}
				c.in.Unlock()
				r.cfg.Wake()
			})
		}
	}
}

// welcome returns pd's configuration if it may make early cuts (Y1), and otherwise nil.
func (c *earlyCuts) welcome() *pdpb.Descriptor {
	r, table := c.r, c.r.machine.Cluster()
	if !r.cutter.Opened() || table == nil || len(table.PD.Peers) < 2 || r.shared.ordered || c.proposer.Paused() ||
		r.peers.Waiting() || r.peers.Changing() {
		return nil
	}
	return &table.PD
}

// needsSuccessor reports whether this leader has yet to propose a cut behind a kept early one (Y4).
func (c *earlyCuts) needsSuccessor() bool {
	return c.r.role.Leading && c.trailing && c.r.machine.Cluster() != nil
}

// endsLog reports whether this leader's last committed or proposed cut may be early. No configuration change may follow
// it: a leader that stops before the cut could send no snapshot, not even to a follower that its quorum needs (Y4).
func (c *earlyCuts) endsLog() bool {
	return c.r.cutter.Opened() && (c.proposer.Pending() != 0 || c.needsSuccessor())
}

// assemble gives the regions that waited for the last cut a turn, so that their entries travel with the next (Y8). It
// returns true while that cut must wait for them.
func (c *earlyCuts) assemble(h raftstore.Handle) bool {
	if c.proposer.Pending() != 0 {
		return false
	}
	c.in.Lock()
	defer c.in.Unlock()
	waiting := c.in.waiting
	c.in.busy, c.in.waiting = false, waiting[:0]
	h.Summon(waiting)
	return len(waiting) > 0 || h.Assembling()
}

// wantsCut reports whether a free cutter should make a cut although it may have no report.
func (c *earlyCuts) wantsCut(h raftstore.Handle) bool {
	if core := c.r.machine.Core(); c.proposer.Offered(core) {
		if c.welcome() == nil || !h.VotersKeepUp() {
			c.proposer.Discard() // even parts that are not due would join an ordinary cut
		} else if c.proposer.Due(core) {
			return true
		}
	}
	return c.needsSuccessor() && (c.successorDue || c.r.peers.Waiting())
}

// extend returns the entry for a cut, which is early if parts were offered and the cut allows them.
func (c *earlyCuts) extend(ordinary *order.CutProposal) *Entry {
	cut, regions := c.proposer.Extend(ordinary)
	if len(regions) == 0 {
		return &Entry{Cut: ordinary}
	}
	return &Entry{Cut: cut, Early: &EarlyParts{Regions: regions}}
}

// proposed tells that the result of extend is in the log.
func (c *earlyCuts) proposed(index uint64, ordinary *order.CutProposal, e *Entry) {
	c.successorDue = false
	if e.Early != nil {
		c.proposer.Proposed(index, ordinary, e.Awaited())
		c.lazyIndex = index
		c.in.Lock()
		c.in.busy = true
		c.in.Unlock()
	}
}

func (c *earlyCuts) awaited() pdpb.RegionID {
	if c.inquiry == nil || c.inquiry.Outcome() != early.Undecided {
		return 0
	}
	return c.inquiry.Open()[0].Region
}

// waiting reports whether the leader needs steps to end a wait for entries.
func (c *earlyCuts) waiting() bool { return c.r.role.Leading && c.stoppedAt != nil }

func (c *earlyCuts) publish(h raftstore.Handle) {
	c.lazy = c.lazyIndex != 0 && c.lazyIndex == h.Committed()
	if group := c.welcome(); group != c.group.Load() {
		c.group.Store(group)
	}
}
