package region

import ()

// Stats are a replica's counters and gauges for metrics.
type Stats struct {
	Evaluated    uint64 // commands, deferred ones counted once
	Deferred     uint64 // evaluations that had to wait for a revision (E4)
	Proposed     uint64 // entries with commands
	Seals        uint64 // entries that only seal
	Applied      uint64 // commands applied, on any replica
	Writes       uint64 // revisions applied here, those of transactions over several regions included
	Crossed      uint64 // of them, of transactions over several regions
	Swept        uint64 // keys written for bulk effects
	SweepLeft    int64  // keys that the last sweep had yet to write after its last batch
	Queued       int
	Inflight     int // entries
	InflightSize int // bytes
	OverlayKeys  int
	Window       int  // entries that wait for their item
	Locks        int  // attempts over several regions that hold, wait for or are asking for locks here
	Prepared     int  // of them, prepared
	Pinned       bool // a long attempt would have to start over if the leader changed (T10)

	// Log indexes through which the replica holds order items, and has applied. Both pass entries that need no item.
	OrderedIndex, AppliedIndex uint64
}

// Stats returns counters and gauges. Any goroutine.
func (r *Replica) Stats() Stats {
	s, c := r.mailbox.stats(), r.reader.status().counters
	s.Applied, s.Writes, s.Crossed, s.Swept, s.SweepLeft = c.applied, c.writes, c.crossed, c.swept, c.sweepLeft
	return s
}

// applyCounters are the fields of Stats that the applier counts. They are published with each batch.
type applyCounters struct {
	applied, writes, crossed, swept uint64
	sweepLeft                       int64
}

// leadCounters are the fields of Stats that the leader counts. They are published after each turn.
type leadCounters struct{ evaluated, deferred, proposed, seals uint64 }
