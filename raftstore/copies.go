package raftstore

import (
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"

	"braid/internal/raftid"
	"braid/raftstore/standing"
)

// Copy is a snapshot that a store sends, receives or installs, or for which it awaits a slot.
type Copy struct {
	Group raftid.GroupID
	To    raftid.ReplicaID // zero until an outgoing one has a slot
	// Blocks says that more than the copy waits for it: a group that could commit nothing when it began, or the removal
	// of the replica that installs it.
	Blocks bool
}

// Copies returns the snapshots in progress, and the outgoing ones that await a slot and that a voter needs.
func (s *Store) Copies() []Copy {
	copies := s.copies.all()
	s.out.Lock()
	defer s.out.Unlock()
	for id, w := range s.out.waiting {
		if time.Since(w.asked) <= s.out.patience {
			copies = append(copies, Copy{Group: id, Blocks: w.need == forQuorum})
		}
	}
	return copies
}

// needOfCopy is called by the group's owner.
func needOfCopy(g *Group) copyNeed {
	if g.state != raft.StateLeader {
		return forQuorum
	}
	switch voters := g.voterStandingsAtLeader(); {
	case voters.WaitsForCopy():
		return forQuorum
	case slices.ContainsFunc(voters, func(v standing.Voter) bool { return v.NeedsCopy }):
		return forVoter
	}
	return forLearner
}

// copyList is ready for concurrent use as the zero value.
type copyList struct {
	mu     sync.Mutex
	copies []*listedCopy
}

type listedCopy struct {
	Copy
	installer *replica // nil unless the copy is being installed, which cannot be canceled
}

func (l *copyList) add(c Copy) (remove func()) { return l.list(&listedCopy{Copy: c}) }

func (l *copyList) addInstall(r *replica) (remove func()) {
	return l.list(&listedCopy{Copy{Group: r.id, To: r.status().Replica}, r})
}

func (l *copyList) list(c *listedCopy) (remove func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.copies = append(l.copies, c)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.copies = slices.DeleteFunc(l.copies, func(other *listedCopy) bool { return other == c })
	}
}

func (l *copyList) all() (copies []Copy) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.copies {
		removed := c.installer != nil && c.installer.ctx.Err() != nil
		copies = append(copies, Copy{c.Group, c.To, c.Blocks || removed})
	}
	return copies
}
