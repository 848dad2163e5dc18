package region

import (
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/etcdrule"
	"braid/mvcc"
)

const (
	// aheadKeysMax bounds the keys that are read ahead for one request. Evaluation reads the rest.
	aheadKeysMax = 1024
	// aheadValueBytesMax bounds the values that one write carries to its evaluation. Evaluation reads the rest again,
	// from the engine's cache.
	aheadValueBytesMax = 256 << 10
)

// ReadAhead is the engine reads that one request's evaluation will need. They may wait for the disk, so another
// goroutine does them first, while the group's owner goes on (E7).
//
// Metadata goes into Recent. A value travels with its write, and counts only if Recent has the same version at the
// evaluation. Evaluation reads whatever is missing, so no outcome depends on a ReadAhead.
type ReadAhead struct {
	m     *mailbox
	term  recentTerm
	write *Write // nil for a lock, which waits in the lock table, where a release finds it
	keys  []aheadKey
	room  [1]aheadKey

	valueBytes int
	finished   atomic.Bool
}

type aheadKey struct {
	key      []byte
	reserved reservation
	value    bool // is wanted; after Read, is in version
	read     bool
	version  mvcc.Version
}

// aheadPlan collects a request's cold keys. It allocates nothing until it finds one.
type aheadPlan struct {
	m     *mailbox
	term  recentTerm // zero if nothing is read ahead
	ahead *ReadAhead
}

func (m *mailbox) planAhead() aheadPlan {
	if term := m.recentTerm.Load(); term != 0 && m.cfg.ReadAhead != nil {
		return aheadPlan{m: m, term: recentTerm{m.cfg.Recent, term}}
	}
	return aheadPlan{}
}

// aheadOfWrite returns nil if the write needs no read.
func (m *mailbox) aheadOfWrite(w *Write) *ReadAhead {
	p := m.planAhead()
	if p.txn(w.Txn); p.ahead != nil {
		p.ahead.write = w
	}
	return p.ahead
}

// aheadOfLock returns nil if the grant needs no read.
func (m *mailbox) aheadOfLock(l *Lock) *ReadAhead {
	p := m.planAhead()
	if l.direct != nil {
		p.txn(&l.direct.txn)
	} else if l.Heads {
		for i := range l.Spans {
			if key, single := l.Spans[i].Span.Single(); single && l.Spans[i].Lease == 0 {
				p.add(key, nil, false)
			}
		}
	}
	return p.ahead
}

// txn adds the single keys of the compares and the success branch. The failure branch is rarely taken, and one that
// only reads is not evaluated here.
func (p *aheadPlan) txn(txn *pb.TxnRequest) {
	for _, c := range txn.GetCompare() {
		p.add(c.GetKey(), c.GetRangeEnd(), c.GetTarget() == pb.Compare_VALUE)
	}
	for _, op := range txn.GetSuccess() {
		switch o := op.Request.(type) {
		case *pb.RequestOp_RequestPut:
			p.add(o.RequestPut.GetKey(), nil, etcdrule.PutNeedsValue(o.RequestPut))
		case *pb.RequestOp_RequestDeleteRange:
			p.add(o.RequestDeleteRange.GetKey(), o.RequestDeleteRange.GetRangeEnd(), o.RequestDeleteRange.GetPrevKv())
		case *pb.RequestOp_RequestRange:
			if q := o.RequestRange; q.GetRevision() <= 0 {
				p.add(q.GetKey(), q.GetRangeEnd(), !q.GetCountOnly() && !etcdrule.NeedsNoValues(q))
			}
		case *pb.RequestOp_RequestTxn:
			p.txn(o.RequestTxn)
		}
	}
}

func (p *aheadPlan) add(key, end []byte, value bool) {
	if p.term.table == nil || len(end) > 0 || p.ahead != nil && len(p.ahead.keys) == aheadKeysMax {
		return
	}
	if k := p.ahead.find(key); k != nil {
		k.value = k.value || value
		return
	}
	reserved := p.term.reserve(key)
	if reserved.ticket == 0 && !value {
		return
	}
	if p.ahead == nil {
		p.ahead = &ReadAhead{m: p.m, term: p.term}
		p.ahead.keys = p.ahead.room[:0]
	}
	p.ahead.keys = append(p.ahead.keys, aheadKey{key: key, reserved: reserved, value: value})
}

func (a *ReadAhead) find(key []byte) *aheadKey {
	for i := 0; a != nil && i < len(a.keys); i++ {
		if string(a.keys[i].key) == string(key) {
			return &a.keys[i]
		}
	}
	return nil
}

// Read reads the engine. It may be skipped.
func (a *ReadAhead) Read() {
	for i := range a.keys {
		if a.write != nil && a.write.abandoned() {
			return
		}
		k := &a.keys[i]
		v, err := readNewest(a.m.cfg.Engine, k.key, k.value)
		if err != nil {
			return // evaluation repeats the read, and stops the replica if it fails again
		}
		if k.value = k.value && a.write != nil && a.valueBytes+len(v.Value) <= aheadValueBytesMax; !k.value {
			v.Key, v.Value = nil, nil
		}
		k.version, k.read = v, true
		a.valueBytes += len(v.Value)
	}
}

// Finish lets the request go on. It must be called exactly once, and does not block.
func (a *ReadAhead) Finish() {
	for i := range a.keys {
		if k := &a.keys[i]; k.read && k.reserved.ticket != 0 {
			a.term.fill(k.reserved, &k.version)
		}
	}
	a.finished.Store(true)
	a.m.finishAhead(a)
}

// running is false for nil.
func (a *ReadAhead) running() bool { return a != nil && !a.finished.Load() }

// readEarlier returns a key's newest applied version, if the write that is being evaluated has brought its value.
func (e *evaluator) readEarlier(key []byte) (pending, bool) {
	k := e.ahead.find(key)
	if k == nil || !k.read || !k.value {
		return pending{}, false
	}
	p, ok := e.recent.get(key)
	p.value = k.version.Value
	return p, ok && p.mod.rev == k.version.Mod && p.version == k.version.Version
}

// readNewest reads a key's newest version, which is zero if there is none.
func readNewest(r mvcc.Reader, key []byte, value bool) (v mvcc.Version, err error) {
	found := false
	if value {
		v, found, err = r.Get(key, mvcc.Latest)
	} else {
		v, found, err = r.Head(key, mvcc.Latest)
	}
	if !found {
		return mvcc.Version{}, err
	}
	return v, err
}
