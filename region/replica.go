package region

import (
	"fmt"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/reconfig"
)

// Replica is one replica of a region, and the state machine of its Raft group. It gives turns to its parts, and handles
// what concerns several of them: changes of role, snapshots and ReadIndex.
//
// The exported methods of the reader and the mailbox are safe on any goroutine. All else belongs to the group's owner,
// the worker that calls Update and Work. No part holds a pointer to another: the applier and the leader know each other
// only through the interfaces applyListener, appliedView and logView.
type Replica struct {
	*reader
	*mailbox
	applier *applier
	leader  *leader

	cfg   Config // with default limits filled in; the parts share it
	id    pdpb.RegionID
	peers *reconfig.Driver // takes requests on any goroutine, which the leader serves

	failed     error // Fatal was called, so nothing more is done
	role       raftstore.Role
	succession succession
	readIdx    readIndexer
	early      bool   // what this turn has proposed is offered to pd once it is appended
	truncated  uint64 // the log was cut through this index
	status     status // reused by publish
}

var _ raftstore.StateMachine = (*Replica)(nil)

// NewReplica makes a replica at its engine's position. It does nothing until its group calls it.
func NewReplica(cfg Config) (*Replica, error) {
	id := cfg.Position.Descriptor.ID
	if cfg.Engine == nil || cfg.Wake == nil || cfg.Fatal == nil {
		return nil, fmt.Errorf("region %d: engine, Wake and Fatal are needed", id)
	}
	if _, ok := cfg.Meta.(Convertible); ok && cfg.Order != nil {
		if id != raftid.FirstRegion {
			cfg.Orderer, cfg.Meta = nil, nil // created after the conversion
		}
	} else if (cfg.Order == nil) == (cfg.Orderer == nil) {
		return nil, fmt.Errorf("region %d: exactly one of Order and Orderer is needed", id)
	}
	cfg.Limits = cfg.Limits.withDefaults()
	r := &Replica{cfg: cfg, id: id, peers: reconfig.NewDriver(cfg.Wake)}
	counts := cfg.Tallies.newIndex()
	r.reader = newReader(&r.cfg, counts)
	r.mailbox = newMailbox(&r.cfg)
	r.applier = newApplier(&r.cfg, counts, r.reader, r.publishLeader)
	r.leader = newLeader(&r.cfg, counts, r.applier, r.applier.in, r.peers, r.mailbox.dequeued)
	r.applier.listener = r.leader
	if err := r.applier.adopt(cfg.Position); err != nil {
		return nil, err
	}
	return r, nil
}

// Update implements raftstore.StateMachine.
func (r *Replica) Update(h raftstore.Handle, u raftstore.Update) {
	if r.failed != nil {
		return
	}
	if err := r.update(h, &u); err != nil {
		r.fail(err)
	}
}

func (r *Replica) update(h raftstore.Handle, u *raftstore.Update) error {
	if u.Installed != nil {
		if err := r.install(u.Installed); err != nil {
			return err
		}
	}
	if err := r.applier.follow(h, u.Appended, u.Committed); err != nil {
		return err
	}
	if u.Role != nil {
		r.succession.change(r, h, *u.Role, u.Transferred)
		r.setRole(*u.Role)
	}
	r.readIdx.answered(u.ReadStates)
	if r.early && r.role.Leading {
		r.applier.offerEarly()
	}
	r.early = false
	if len(u.Appended) > 0 && r.cfg.sharesFsync() {
		// One sync covers both the entry and its cut only if the cut is queued before the WAL's writer takes the entry.
		// Work would come too late for that (A1).
		r.publish()
	}
	return nil
}

// Work implements raftstore.StateMachine.
func (r *Replica) Work(h raftstore.Handle) (again bool) {
	if r.failed != nil {
		return false
	}
	again, err := r.work(h)
	if err != nil {
		r.fail(err)
		return false
	}
	if task := r.applier.takeTask(); task != nil {
		r.detach(h, task)
		return false // Work is called again when the task has ended
	}
	return again
}

// work is one turn: it takes the mail, applies what is ordered, lets the leader propose, and publishes the results.
func (r *Replica) work(h raftstore.Handle) (again bool, err error) {
	a, ld := r.applier, r.leader
	if err := a.ensureLoaded(h); err != nil {
		return false, err
	}
	mail := r.mailbox.take()
	ld.accept(&mail)
	if err := a.accept(mail.items, mail.floors); err != nil {
		return false, err
	}
	ld.advanceStages()
	if again, err = a.work(h); err != nil {
		return false, err
	}
	r.early = false
	if !a.hasTask() { // the leader evaluates only on state that is up to date
		more, err := ld.work(h, mail.ticks)
		if err != nil {
			return false, err
		}
		again, r.early = again || more, ld.coupleEarly(h)
	}
	a.scheduleSweep(mail.ticks)
	ld.servePeers(h, a.peerState())
	r.serveReadIndex(h, mail.ticks)
	r.truncate(h, mail.durable)
	r.publish()
	return again, nil
}

func (r *Replica) detach(h raftstore.Handle, task func() error) {
	h.Detach(func() {
		if err := task(); err != nil {
			r.fail(err)
		}
	})
}

// Idle implements raftstore.StateMachine.
func (r *Replica) Idle() bool {
	return r.failed != nil || r.applier.idle() && r.leader.idle() && r.readIdx.empty() && r.mailbox.idle() && r.reader.idle()
}

// publish shows other goroutines the report, and all else that changes between batches.
func (r *Replica) publish() {
	s := &r.status
	announce := r.applier.describe(s)
	r.leader.describe(s)
	s.busy = s.busy || !r.readIdx.empty()
	r.applier.publishResolved()
	r.mailbox.publish(s)
	if announce {
		r.cfg.Order.Report(r.id)
	}
}

// endsTerm reports whether nothing that was evaluated in the role was may be used in the role now (E2).
func endsTerm(was, now raftstore.Role) bool { return !now.Leading || now.Term != was.Term }

// beginsTerm reports whether the replica has just been elected.
func beginsTerm(was, now raftstore.Role) bool {
	return now.Leading && (!was.Leading || now.Term != was.Term)
}

func (r *Replica) setRole(role raftstore.Role) {
	was, leader := r.role, r.storeOf(role.Leader)
	r.role = role
	if role.Leading != was.Leading {
		r.applier.repeatReport()
	}
	if endsTerm(was, role) {
		r.useRecent(recentTerm{})
	}
	r.leader.setRole(role, leader)
	if beginsTerm(was, role) {
		r.useRecent(r.cfg.Recent.begin())
	}
	r.readIdx.roleChanged()
	r.publishLeader()
}

// useRecent gives all parts their share of the table of newest versions. The zero value ends their use of it.
func (r *Replica) useRecent(t recentTerm) {
	r.applier.useRecent(t)
	r.leader.useRecent(t)
	r.mailbox.useRecent(t)
}

// publishLeader follows a change of role, or a new descriptor, which may be the first here that names the leader's store.
func (r *Replica) publishLeader() {
	leader := r.storeOf(r.role.Leader)
	r.mailbox.setLeader(leader, r.role.Leading)
	if f := r.cfg.Observer.Leader; f != nil {
		f(&r.applier.position().Descriptor, leader, r.role.Term)
	}
}

// storeOf returns the store of a replica, or 0 if the applied descriptor does not list it.
func (r *Replica) storeOf(replica raftid.ReplicaID) raftid.StoreID {
	for _, p := range r.applier.position().Descriptor.Peers {
		if p.Replica == replica && replica != 0 {
			return p.Store
		}
	}
	return 0
}

// fail stops the replica. The other replicas do not share its fault, so the process must stop too.
func (r *Replica) fail(err error) {
	r.failed = err
	r.cfg.Fatal(fmt.Errorf("region %d at %s: %w", r.id, r.applier.position(), err))
}

// truncate lets the log forget what the engine holds durably (D6). The log itself keeps what followers still need.
func (r *Replica) truncate(h raftstore.Handle, durable uint64) {
	// An item may have proved a commit of which Raft has not heard yet.
	if to := min(durable, h.Committed()); to > r.truncated && to >= h.FirstIndex() {
		r.truncated = to
		h.Truncate(to)
	}
}

// Stop responds to all waiting requests. Those that were not proposed are certainly not executed, and the outcome of
// the others is unknown. The group must have stopped calling the replica.
func (r *Replica) Stop() {
	reads := r.mailbox.stop() // first, so that no request arrives behind those that are refused here
	r.reader.stop()
	mail := r.mailbox.take()
	r.leader.accept(&mail)
	r.leader.refuseAll(ErrStopped)
	r.applier.stop(mail.floors)
	r.leader.stop()
	r.readIdx.stop(reads)
}

// Remove is Stop for a replica that leaves a running store. It also ends what the replica held as leader.
func (r *Replica) Remove() {
	r.Stop()
	r.succession.resign(r, false)
	r.leader.endLeases()
	r.mailbox.setLeader(0, false)
	r.applier.dropCounts()
}
