// Package raftcheck asserts Raft's safety properties at the boundary of a replica, for the simulator and for tests
// that drive groups step by step. A violation there can take a rare schedule to reach a client, so these checks fail
// long before those of clients' histories:
//
//   - No message leaves ahead of the state that it claims (D7).
//   - A term is won once, even by the same replica.
//   - Entries with equal index and term are equal, and so are the logs before them.
//   - An index is committed with one term only.
//
// Nothing in it is safe for concurrent use.
package raftcheck

import (
	"bytes"
	"fmt"
	"math"

	"go.etcd.io/raft/v3/raftpb"

	"braid/raftstore/wal"
)

// Log is a replica's log, or the part of it that a crash would keep.
type Log interface {
	Hard() wal.HardState
	Start() wal.Position
	LastIndex() uint64
	TermAt(index uint64) (uint64, bool)
	Entries(lo, hi, maxBytes uint64) ([]*raftpb.Entry, error)
}

// Group is what all replicas of one Raft group have done so far. Its zero value is ready for use.
type Group struct {
	winners   map[uint64]uint64 // by term
	entries   map[wal.Position]entry
	committed map[uint64]uint64 // terms, by index
}

// entry includes its predecessor's term, so by induction equal entries have equal prefixes.
type entry struct {
	previousTerm uint64
	kind         raftpb.EntryType
	data         []byte
}

// Replica checks one run of a replica, from its start to its crash or removal.
type Replica struct {
	// SkipMessages turns the check of messages off, to show what the other checks find without it.
	SkipMessages bool

	group     *Group
	id        uint64
	won       uint64       // the newest term that it has won in this run
	matched   wal.Position // the last entry that has been compared
	committed uint64       // the last committed index that has been compared
}

// Start begins a run of a replica.
func (g *Group) Start(id uint64) *Replica {
	if g.winners == nil {
		g.winners = map[uint64]uint64{}
		g.entries = map[wal.Position]entry{}
		g.committed = map[uint64]uint64{}
	}
	return &Replica{group: g, id: id}
}

// Turn is a replica's state after a turn, and what it sends.
type Turn struct {
	Term, Committed uint64
	Leading         bool
	// Installing says that Committed already refers to the log that will follow a snapshot.
	Installing   bool
	Log, Durable Log
	Messages     []*raftpb.Message
}

// Check must follow every turn, before any more of the log becomes durable.
func (r *Replica) Check(t Turn) error {
	if err := r.check(t); err != nil {
		return fmt.Errorf("replica %d: %w", r.id, err)
	}
	return nil
}

func (r *Replica) check(t Turn) error {
	if !r.SkipMessages {
		for _, m := range t.Messages {
			if err := checkMessage(m, t.Log, t.Durable); err != nil {
				return err
			}
		}
	}
	if t.Leading && t.Term != r.won {
		r.won = t.Term
		if winner, ok := r.group.winners[t.Term]; ok {
			return fmt.Errorf("I6: term %d is won twice, first by replica %d", t.Term, winner)
		}
		r.group.winners[t.Term] = r.id
	}
	if err := r.checkEntries(t.Log); err != nil {
		return err
	}
	if t.Installing {
		return nil
	}
	return r.checkCommitted(t.Log, t.Committed)
}

func (r *Replica) checkEntries(log Log) error {
	if term, ok := log.TermAt(r.matched.Index); !ok || term != r.matched.Term {
		r.matched = log.Start()
	}
	if r.matched.Index == log.LastIndex() {
		return nil
	}
	entries, err := log.Entries(r.matched.Index+1, log.LastIndex()+1, math.MaxUint64)
	if err != nil {
		return err
	}
	for _, e := range entries {
		at := wal.Position{Index: e.GetIndex(), Term: e.GetTerm()}
		first, known := r.group.entries[at]
		switch {
		case !known:
			r.group.entries[at] = entry{previousTerm: r.matched.Term, kind: e.GetType(), data: bytes.Clone(e.GetData())}
		case first.kind != e.GetType() || !bytes.Equal(first.data, e.GetData()):
			return fmt.Errorf("I6: two different entries have index %d and term %d", at.Index, at.Term)
		case first.previousTerm != r.matched.Term:
			return fmt.Errorf("I6: the entry with index %d and term %d follows term %d, and term %d in another log",
				at.Index, at.Term, r.matched.Term, first.previousTerm)
		}
		r.matched = at
	}
	return nil
}

func (r *Replica) checkCommitted(log Log, committed uint64) error {
	for index := max(r.committed+1, log.Start().Index); index <= committed; index++ {
		term, ok := log.TermAt(index)
		if !ok {
			return fmt.Errorf("I6: index %d is committed, but the log ends at %d", index, log.LastIndex())
		}
		if first, known := r.group.committed[index]; known && first != term {
			return fmt.Errorf("I6: index %d is committed with term %d, and before with term %d", index, term, first)
		}
		r.group.committed[index] = term
		r.committed = index
	}
	return nil
}
