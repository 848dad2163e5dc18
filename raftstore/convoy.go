package raftstore

import (
	"slices"
	"sync"
	"sync/atomic"

	"braid/internal/raftid"
	"braid/raftstore/raftwire"
)

// convoy lets entries of regions and the early cut that orders them share one batch to each follower and one sync on
// each store (Y8). Otherwise the first record would start a sync, and the cut would wait for the next.
//
// The regions go first. Their records cause no write, and a leader's messages are held here. Then pd's group has a
// turn, which sends those messages with its own and starts the write. Nothing else mixes pd's messages with others,
// which is how a follower recognizes such a batch and does the same. The wait ends with those turns, never by a timer.
type convoy struct {
	// awaited counts summoned regions that have not had their turn. It changes under a mailbox's lock, which a failed
	// send takes under mu.
	awaited atomic.Int32

	mu   sync.Mutex
	held outbox   // messages of coupled turns
	log  LogStore // has deferred records; nil if there is nothing to depart
}

// summon gives regions a turn whose records are deferred, and then pd's group one.
func (s *Store) summon(regions []raftid.GroupID, box *outbox) {
	s.convoy.await(1) // no region ends the wait before all are counted
	for _, id := range regions {
		if r := s.replica(id); r != nil {
			r.post(func(m *mail) {
				if !m.in.Summoned {
					s.convoy.await(1)
				}
				m.in.Summoned, m.in.Work = true, true
			})
		}
	}
	if s.convoy.await(-1) {
		s.finishConvoy(box)
	}
}

// await changes the number of awaited turns, and reports whether there are none.
func (c *convoy) await(n int32) bool { return c.awaited.Add(n) == 0 }

// join notes the deferred records of a region's turn, and holds its messages if it is coupled.
func (c *convoy) join(r *replica, out *Output) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.log = r.group.log
	if out.Coupled {
		c.held.add(r, out)
	}
}

// finishConvoy gives pd's group its turn, on the caller's worker if possible. box is nil if the caller is no worker.
func (s *Store) finishConvoy(box *outbox) {
	pd := s.replica(raftid.PDGroup)
	if pd == nil {
		s.abandonConvoy()
		return
	}
	pd.mail.Lock()
	removed, here := pd.mail.removed, box != nil && !pd.mail.scheduled
	if !removed {
		pd.mail.in.Work, pd.mail.scheduled = true, pd.mail.scheduled || here
		pd.schedule()
	}
	pd.mail.Unlock()
	if removed {
		s.abandonConvoy()
	} else if here {
		s.turn(pd, box)
	}
}

// depart is called before a turn of pd's group. Unless regions are awaited, it moves the held messages into box, and
// returns the log to kick after the turn, if any.
func (c *convoy) depart(box *outbox) (log LogStore, assembling bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if assembling = c.awaited.Load() > 0; assembling || c.log == nil {
		return nil, assembling
	}
	box.flush()
	box.batches, c.held.batches, box.mixed = c.held.batches, box.batches, true
	log, c.log = c.log, nil
	return log, false
}

// abandonConvoy lets the regions go on without pd's group, which has been removed.
func (s *Store) abandonConvoy() {
	box := newOutbox(s)
	if log, _ := s.convoy.depart(box); log != nil {
		box.flush()
		log.Kick()
	}
}

// leaveConvoy ends the wait for a replica that has been marked removed, and so begins no more turns.
func (s *Store) leaveConvoy(r *replica, summoned bool) {
	if r.urgent {
		s.abandonConvoy()
	} else if summoned && s.convoy.await(-1) {
		s.finishConvoy(nil)
	}
}

// convoyOf returns the regions whose messages precede pd's in a batch; none if it has no message for pd.
func convoyOf(batch raftwire.Batch) (regions []raftid.GroupID) {
	scan := batch
	for it, ok := scan.Next(); it.Group != raftid.PDGroup; it, ok = scan.Next() {
		if !ok {
			return nil
		}
	}
	for it, ok := batch.Next(); ok && it.Group != raftid.PDGroup; it, ok = batch.Next() {
		if !slices.Contains(regions, it.Group) {
			regions = append(regions, it.Group)
		}
	}
	return regions
}
