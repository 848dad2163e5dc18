// Package raftmem holds Raft logs in memory, with the durability of a disk, for the simulator and for tests.
package raftmem

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/raftstore/wal"
)

// Disk is the physical log of a simulated store: the records of all its groups in one order.
// What is appended is visible at once; Flush makes a prefix of the order durable, Crash keeps
// only that. It is not safe for concurrent use.
type Disk struct {
	logs  map[raftid.GroupID]*Log
	queue []queued // appended, not durable, in the order of writing

	appended uint64 // records so far
	priority *Log   // its records are written first, unless shared
	shared   bool
}

type queued struct {
	log   *Log
	rec   *wal.Record
	order uint64 // of Append
}

// NewDisk returns an empty disk.
func NewDisk() *Disk { return &Disk{logs: make(map[raftid.GroupID]*Log)} }

// Log returns a group's log, empty when new.
func (d *Disk) Log(id raftid.GroupID) *Log {
	l := d.logs[id]
	if l == nil {
		l = &Log{disk: d}
		d.logs[id] = l
	}
	return l
}

// Groups returns the groups that have a log, in no particular order.
func (d *Disk) Groups() []raftid.GroupID {
	ids := make([]raftid.GroupID, 0, len(d.logs))
	for id := range d.logs {
		ids = append(ids, id)
	}
	return ids
}

// SetPriority writes a group's records before all others, as wal.Log.SetPriority does. A crash ends that.
func (d *Disk) SetPriority(id raftid.GroupID) {
	d.priority = d.Log(id)
	d.requeue()
}

// SharedFsync suspends the priority while it is on, as wal.Log.SharedFsync does.
func (d *Disk) SharedFsync(on bool) {
	d.shared = on
	d.requeue()
}

func (d *Disk) requeue() {
	rank := func(q queued) int {
		if q.log == d.priority && !d.shared {
			return 0
		}
		return 1
	}
	slices.SortFunc(d.queue, func(a, b queued) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.order, b.order))
	})
}

// Pending is the number of records that are not durable.
func (d *Disk) Pending() int { return len(d.queue) }

// Flush makes the first n queued records durable (all when n is negative) and then calls their Done in
// order.
func (d *Disk) Flush(n int) {
	if n < 0 || n > len(d.queue) {
		n = len(d.queue)
	}
	batch := d.queue[:n:n]
	d.queue = d.queue[n:]
	for _, q := range batch {
		q.log.durable.apply(q.rec)
	}
	for _, q := range batch {
		if q.rec.Done != nil {
			q.rec.Done()
		}
	}
}

// Crash returns the disk as a restart would find it: what was flushed. The old disk must not be
// used any more.
func (d *Disk) Crash() *Disk {
	n := NewDisk()
	for id, l := range d.logs {
		n.logs[id] = &Log{disk: n, visible: l.durable.clone(), durable: l.durable.clone()}
	}
	return n
}

// Log is one group's log on a Disk.
type Log struct {
	disk             *Disk
	visible, durable state
}

// NewLog returns an empty log on a disk of its own.
func NewLog() *Log { return NewDisk().Log(0) }

// Flush makes the n oldest records of the log's disk durable, see Disk.Flush.
func (l *Log) Flush(n int) { l.disk.Flush(n) }

// Crash returns the log as a restart would find it. Only for a log on a disk of its own.
func (l *Log) Crash() *Log {
	n := NewDisk()
	for id, old := range l.disk.logs {
		if old == l {
			n.logs[id] = &Log{disk: n, visible: l.durable.clone(), durable: l.durable.clone()}
			return n.logs[id]
		}
	}
	panic("raftmem: log is not on its disk")
}

// Durable returns a read-only view of what a crash would keep.
func (l *Log) Durable() *Log { return &Log{visible: l.durable} }

// Append implements raftstore.LogStore.
func (l *Log) Append(rec *wal.Record) {
	l.visible.apply(rec)
	d := l.disk
	d.appended++
	d.queue = append(d.queue, queued{log: l, rec: rec, order: d.appended})
	if l == d.priority {
		d.requeue()
	}
}

// Kick implements raftstore.LogStore. It writes the disk's deferred records, and those before them. The write
// ends before Kick returns.
func (l *Log) Kick() {
	for i, q := range slices.Backward(l.disk.queue) {
		if q.rec.Deferred {
			l.disk.Flush(i + 1)
			return
		}
	}
}

// TailWithin implements raftstore.LogStore.
func (l *Log) TailWithin(last, maxEntries, maxBytes uint64) (n uint64) {
	s := &l.visible
	var size uint64
	for i := min(last, s.last()); i > s.start.Index && n < maxEntries; i-- {
		size += uint64(len(s.entry(i).GetData())) + entryOverheadBytes
		if size > maxBytes {
			break
		}
		n++
	}
	return n
}

// Hard implements raftstore.LogStore.
func (l *Log) Hard() wal.HardState { return l.visible.hard }

// FirstIndex implements raftstore.LogStore.
func (l *Log) FirstIndex() uint64 { return l.visible.start.Index + 1 }

// LastIndex implements raftstore.LogStore.
func (l *Log) LastIndex() uint64 { return l.visible.last() }

// TermAt implements raftstore.LogStore.
func (l *Log) TermAt(i uint64) (uint64, bool) { return l.visible.termAt(i) }

// Checkpoint implements raftstore.LogStore.
func (l *Log) Checkpoint() *wal.Checkpoint { return l.visible.checkpoint }

// Start implements raftstore.LogStore.
func (l *Log) Start() wal.Position { return l.visible.start }

// DurableIndex implements raftstore.LogStore.
func (l *Log) DurableIndex() uint64 { return l.durable.last() }

// Destroyed returns the replicas that left a tombstone.
func (l *Log) Destroyed() []raftid.ReplicaID { return l.visible.destroyed }

// Entries implements raftstore.LogStore.
func (l *Log) Entries(lo, hi, maxBytes uint64) ([]*raftpb.Entry, error) {
	s := &l.visible
	if lo > hi || lo <= s.start.Index || hi > s.last()+1 {
		return nil, fmt.Errorf("raftmem: entries [%d, %d) are outside the log (%d, %d]", lo, hi, s.start.Index, s.last())
	}
	var size uint64
	end := lo
	for end < hi {
		size += uint64(len(s.entry(end).GetData())) + entryOverheadBytes
		if size > maxBytes && end > lo {
			break
		}
		end++
	}
	out := make([]*raftpb.Entry, 0, end-lo)
	for i := lo; i < end; i++ {
		out = append(out, s.entry(i))
	}
	return out, nil
}

// entryOverheadBytes is what an entry counts beside its data where sizes are estimated.
const entryOverheadBytes = 16

// state is a log's content; entries[i] has index start.Index+1+i.
type state struct {
	start      wal.Position
	entries    []*raftpb.Entry
	hard       wal.HardState
	checkpoint *wal.Checkpoint
	destroyed  []raftid.ReplicaID
}

func (s *state) last() uint64 { return s.start.Index + uint64(len(s.entries)) }

func (s *state) entry(i uint64) *raftpb.Entry { return s.entries[i-s.start.Index-1] }

func (s *state) termAt(i uint64) (uint64, bool) {
	switch {
	case i == s.start.Index:
		return s.start.Term, true
	case i < s.start.Index || i > s.last():
		return 0, false
	}
	return s.entry(i).GetTerm(), true
}

func (s *state) clone() state {
	c := *s
	c.entries = append([]*raftpb.Entry(nil), s.entries...)
	c.destroyed = append([]raftid.ReplicaID(nil), s.destroyed...)
	return c
}

// apply performs one record, its parts in the order of the fields.
func (s *state) apply(rec *wal.Record) {
	if rec.Destroy != 0 {
		s.destroyed = append(s.destroyed, rec.Destroy)
		s.start, s.entries, s.hard, s.checkpoint = wal.Position{}, nil, wal.HardState{}, nil
	}
	if rec.Reset != nil {
		s.start, s.entries = *rec.Reset, nil
	}
	if c := rec.Checkpoint; c != nil {
		s.checkpoint = c
		s.truncate(c.Position)
	}
	if len(rec.Entries) > 0 {
		first := rec.Entries[0].GetIndex()
		if first <= s.start.Index || first > s.last()+1 {
			panic(fmt.Sprintf("raftmem: append at %d leaves a hole in the log (%d, %d]", first, s.start.Index, s.last()))
		}
		keep := first - s.start.Index - 1
		s.entries = append(s.entries[:keep], rec.Entries...)
	}
	if rec.Hard != nil {
		s.hard = *rec.Hard
	}
	if rec.Truncate > s.start.Index {
		term, ok := s.termAt(rec.Truncate)
		if !ok {
			panic(fmt.Sprintf("raftmem: truncation at %d is outside the log (%d, %d]", rec.Truncate, s.start.Index, s.last()))
		}
		s.truncate(wal.Position{Index: rec.Truncate, Term: term})
	}
}

func (s *state) truncate(at wal.Position) {
	switch {
	case at.Index <= s.start.Index:
	case at.Index > s.last():
		s.start, s.entries = at, nil
	default:
		s.entries = append([]*raftpb.Entry(nil), s.entries[at.Index-s.start.Index:]...)
		s.start = at
	}
}
