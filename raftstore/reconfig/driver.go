// Package reconfig changes the replicas of a raft group. Regions and pd share it.
//
// A planner decides on changes from a view that may be stale, so the group's leader polls its
// replicas and checks each change again (K1). It then proposes an entry that carries the group's
// next descriptor (G1), and responds when its state machine has applied that entry.
//
// The package has no goroutine or clock: the state machine drives it from its Work.
package reconfig

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"braid/pd/pdpb"
	"braid/raftstore"
)

// Why a change failed. Except after ErrUnknown, it was not proposed.
var (
	ErrNotLeader = errors.New("replica is not the leader of its group")
	ErrBusy      = errors.New("group cannot change its configuration now")
	ErrNotCopy   = errors.New("learner is not in sync with its leader")
	ErrNoQuorum  = errors.New("too few voters are alive and in sync")
	ErrUnknown   = errors.New("leader changed before the configuration change was applied")
)

// State is what a Driver needs to know of its state machine.
type State struct {
	// Descriptor is the group's as of Applied; nil while the group has none.
	Descriptor *pdpb.Descriptor
	Applied    uint64
	// SplitIndex is at or after the group's last split or freeze. Only replicas that have applied it are copies (G2).
	SplitIndex uint64
	// Frozen is the merge attempt for which the group is frozen as of Applied. It refuses changes (G2).
	Frozen pdpb.AttemptID
	// Busy refuses changes.
	Busy bool
	// Postpone makes changes wait; see Driver.Waiting.
	Postpone bool
}

// requestsMax bounds the unanswered requests of one group; more are refused.
const requestsMax = 64

// Driver serves one replica's requests for changes and reports. Their callbacks are called exactly
// once and must not block.
type Driver struct {
	wake func()

	// Owned by the group's owner.
	term     uint64 // in which it leads, zero if it does not
	polling  []*request
	proposed *request

	mu struct {
		sync.Mutex
		leading bool
		inbox   []*request
		open    int // unanswered requests
	}
}

// request is a change if changed is set, else a report.
type request struct {
	change   pdpb.PeerChange
	changed  func(error)
	reported func(pdpb.GroupReport, bool)
	poll     raftstore.Poll
	index    uint64 // of the entry, once proposed
}

func (q *request) respond(r pdpb.GroupReport, err error) {
	if q.changed != nil {
		q.changed(err)
	} else {
		q.reported(r, err == nil)
	}
}

// NewDriver returns a Driver that calls wake when it needs a call of Work.
func NewDriver(wake func()) *Driver { return &Driver{wake: wake} }

// Change asks for a configuration change. Any goroutine.
func (d *Driver) Change(c pdpb.PeerChange, done func(error)) {
	d.submit(&request{change: c, changed: done})
}

// Report asks for the progress of the group's replicas; false if this replica cannot tell. Any goroutine.
func (d *Driver) Report(done func(pdpb.GroupReport, bool)) { d.submit(&request{reported: done}) }

func (d *Driver) submit(q *request) {
	var err error
	d.mu.Lock()
	switch {
	case !d.mu.leading:
		err = ErrNotLeader
	case d.mu.open >= requestsMax:
		err = fmt.Errorf("%w: too many requests", ErrBusy)
	default:
		d.mu.open++
		d.mu.inbox = append(d.mu.inbox, q)
	}
	d.mu.Unlock()
	if err != nil {
		q.respond(pdpb.GroupReport{}, err)
		return
	}
	d.wake()
}

func (d *Driver) finish(q *request, r pdpb.GroupReport, err error) {
	d.mu.Lock()
	d.mu.open--
	d.mu.Unlock()
	q.respond(r, err)
}

// Idle says that no request waits. Any goroutine.
func (d *Driver) Idle() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.open == 0
}

// Changing says that a change of this term is proposed and not applied. Owner only.
func (d *Driver) Changing() bool { return d.proposed != nil }

// Waiting says that a change has been requested and not yet proposed. Owner only.
func (d *Driver) Waiting() bool {
	return slices.ContainsFunc(d.polling, func(q *request) bool { return q.changed != nil })
}

// Stop fails all requests, and refuses new ones until Work finds that the replica leads. Owner only.
func (d *Driver) Stop() {
	waiting := append(d.polling, d.takeInbox(false)...)
	proposed := d.proposed
	d.term, d.polling, d.proposed = 0, nil, nil
	for _, q := range waiting {
		d.finish(q, pdpb.GroupReport{}, ErrNotLeader)
	}
	if proposed != nil {
		d.finish(proposed, pdpb.GroupReport{}, ErrUnknown)
	}
}

func (d *Driver) takeInbox(leading bool) []*request {
	d.mu.Lock()
	defer d.mu.Unlock()
	inbox := d.mu.inbox
	d.mu.leading, d.mu.inbox = leading, nil
	return inbox
}

// Work serves the requests. The state machine calls it in each of its own calls of Work, after applying.
func (d *Driver) Work(h raftstore.Handle, s State) {
	_, leading := h.Leading()
	if d.term != 0 && (!leading || d.term != h.Term()) {
		d.Stop()
	}
	if !leading {
		return
	}
	d.term = h.Term()
	if q := d.proposed; q != nil && s.Applied >= q.index {
		d.proposed = nil
		d.finish(q, pdpb.GroupReport{}, nil)
	}
	if inbox := d.takeInbox(true); len(inbox) > 0 {
		poll := h.PollPeers()
		for _, q := range inbox {
			q.poll = poll
		}
		d.polling = append(d.polling, inbox...)
	}
	if len(d.polling) > 0 { // profile-guided inlining can put the closure on the heap, and this runs for every request
		d.polling = slices.DeleteFunc(d.polling, func(q *request) bool { return d.serve(h, s, q) })
	}
}

// serve answers or proposes a request. It returns false if the request waits for its poll, or is postponed.
func (d *Driver) serve(h raftstore.Handle, s State, q *request) bool {
	if s.Descriptor == nil {
		d.finish(q, pdpb.GroupReport{}, ErrBusy)
		return true
	}
	peers, final := h.PollResult(q.poll)
	r := report(s, h.Leader(), peers)
	if q.changed == nil {
		// A poll asks about a flush again only at the next tick. Writes to a frozen group cannot wait that long,
		// so its report goes out as it is, and the planner asks again.
		silent := func(p raftstore.PeerProgress) bool { return p.State == raftstore.StateUnknown }
		final = final || s.Frozen != 0 && !slices.ContainsFunc(peers, silent)
		if final {
			d.finish(q, r, nil)
		}
		return final
	}
	if s.Postpone {
		return false
	}
	err := d.propose(h, s, q, &r)
	if !final && (errors.Is(err, ErrNotCopy) || errors.Is(err, ErrNoQuorum)) {
		return false
	}
	if err != nil {
		d.finish(q, r, err)
	}
	return true
}

func (d *Driver) propose(h raftstore.Handle, s State, q *request, r *pdpb.GroupReport) error {
	// Until the term's first entry is applied, the log may hold a split or a change of an earlier leader.
	if open, _ := h.Leading(); s.Busy || s.Frozen != 0 || s.Applied < open || d.proposed != nil {
		return ErrBusy
	}
	old := s.Descriptor
	next, err := old.Change(q.change)
	if err != nil {
		return err
	}
	if err := check(q.change, old, &next, r); err != nil {
		return err
	}
	if old.HasRole(r.Leader, pdpb.Demoting) {
		// A leader that demotes itself leaves the group without one for an election timeout.
		h.Transfer(successor(old, r))
		return fmt.Errorf("%w: transferring leadership", ErrBusy)
	}
	if q.index, err = h.ProposeConfChange(encode(q.change, old, &next)); err != nil {
		return fmt.Errorf("%w: %w", ErrBusy, err)
	}
	d.proposed = q
	return nil
}
