package region

import (
	"context"
	"math"

	"go.etcd.io/raft/v3/raftpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
)

// StoredLog is a Raft log that is not being written.
type StoredLog interface {
	LastIndex() uint64
	TermAt(index uint64) (uint64, bool)
	Entries(lo, hi, maxBytes uint64) ([]*raftpb.Entry, error)
}

// Replay applies a stored log to a replica's state without running its group.
type Replay struct {
	Engine   mvcc.Store
	Position Position
	// Log may be that of any replica of the region. It is ignored unless it continues Position.
	Log StoredLog
	// Items are order items by number, in addition to those sealed in the log. Entries are applied
	// as far as items prove them committed (O1).
	Items map[uint64]pdpb.Item
	// Orderer and Meta are set in single-group mode, where the log is applied to its end or to a conversion.
	Orderer Orderer
	Meta    MetaMachine
}

// Run returns the position reached and the first positions of the regions split off on the way.
func (p Replay) Run(ctx context.Context) (reached Position, children []Position, err error) {
	cfg := Config{
		Engine: p.Engine, Position: p.Position, Orderer: p.Orderer, Meta: p.Meta,
		Wake: func() {}, Fatal: func(failure error) { err = failure },
		Limits:   Limits{ItemsMax: math.MaxInt32}, // nobody would deliver a dropped item again
		Observer: Observer{Split: func(child *Position) { children = append(children, *child) }},
	}
	if _, ok := p.Meta.(Convertible); ok || p.Orderer == nil {
		cfg.Order = noOrder{}
	}
	r, err := NewReplica(cfg)
	if err != nil {
		return Position{}, nil, err
	}
	err = r.applier.replay(ctx, p)
	return *r.applier.position(), children, err
}

func (a *applier) replay(ctx context.Context, p Replay) (err error) {
	h := replayHandle{log: p.Log}
	if term, ok := p.Log.TermAt(p.Position.Index); ok && term == p.Position.Term {
		err = a.load(h)
	}
	if p.Orderer != nil {
		a.in.Commit(a.in.Last())
	}
	for _, it := range p.Items {
		if err == nil {
			err = a.in.AddItem(&it)
		}
	}
	for again := true; again && err == nil && !a.converted(); {
		if err = ctx.Err(); err == nil {
			again, err = a.apply(h)
			a.scheduleSweep(0)
		}
		if task := a.takeTask(); task != nil && err == nil {
			again, err = true, task()
		}
	}
	return err
}

// replayHandle has the methods that load and apply use on a replica without clients.
type replayHandle struct {
	raftstore.Handle
	log StoredLog
}

func (h replayHandle) LastIndex() uint64 { return h.log.LastIndex() }

func (h replayHandle) Entries(lo, hi, maxBytes uint64) ([]*raftpb.Entry, error) {
	return h.log.Entries(lo, hi, maxBytes)
}

// noOrder is a stream from pd that never connects.
type noOrder struct{}

func (noOrder) State(pdpb.RegionID) (pdpb.Mark, uint64, bool)              { return pdpb.Mark{}, 0, false }
func (noOrder) Report(pdpb.RegionID)                                       {}
func (noOrder) WaitMark(context.Context, pdpb.RegionID, pdpb.Cut) error    { return ErrStopped }
func (noOrder) WaitMarkFunc(_ pdpb.RegionID, _ pdpb.Cut, done func(error)) { done(ErrStopped) }
