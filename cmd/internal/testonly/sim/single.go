package sim

import (
	"time"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region/host"
	"braid/region/regionpb"
)

// oracle adds read points and simulated calls to pd.Oracle.
type oracle struct {
	*pd.Oracle
	s *store
}

func (o oracle) ReadPointFunc(done func(pdpb.ReadPoint, error)) {
	if !o.ReadsAtRegion() {
		o.s.client.ReadPointFunc(done)
		return
	}
	o.s.own.ReadPointFunc(func(p pdpb.ReadPoint, err error) {
		if o.ReadsAtRegion() {
			done(p, err)
		} else {
			o.s.client.ReadPointFunc(done)
		}
	})
}

func (o oracle) Tick(now time.Duration) {
	if o.s.own != nil {
		o.s.own.Tick(now)
	}
	o.Oracle.Tick(now)
}

// singleGroup is the one group of a single-group store.
const singleGroup = raftid.FirstRegion

// orderGroup is the group whose log holds the cuts.
func (w *World) orderGroup() raftid.GroupID {
	if w.single() {
		return singleGroup
	}
	return raftid.PDGroup
}

// singleOracle adapts pd.SingleClient and the one region's replica to oracle.
type singleOracle struct {
	*pd.SingleClient
	s      *store
	points []pendingPoint
	// deadlines end unanswered calls, as the transport does.
	deadlines []callDeadline
}

// pendingPoint is a read point that waits until its index is applied.
type pendingPoint struct {
	replica *host.Replica
	index   uint64
	done    func(pdpb.ReadPoint, error)
}

type callDeadline struct {
	id uint64
	at time.Duration
}

func (s *store) startSingle(regions *host.Config) {
	o := &singleOracle{s: s}
	o.SingleClient = pd.NewSingleClient(pd.SingleClientConfig{
		SingleConfig: pd.SingleConfig{
			Bootstrap: s.bootstrap(), Origin: uint64(s.id)<<32 + s.life,
			OnCut: func(index, term uint64, p *order.CutProposal, res *order.CutResult) {
				s.w.check.cutApplied(s, index, term, &pd.Entry{Cut: p}, pd.Result{Cut: res})
			},
		},
		Store: s.id, Net: o, Cluster: func() *pdpb.Cluster { return s.table },
		OnDirectory: s.directoryChanged,
		Replica: func() pd.SingleReplica {
			if r := s.host.Served(singleGroup); r != nil {
				return r
			}
			return nil
		},
	})
	s.own = o
	regions.Replica.Orderer, regions.Replica.Meta = o.Machine(), o.Machine()
}

// descriptor is the one region as the cached member table has it.
func (o *singleOracle) descriptor() pdpb.Descriptor {
	if t := o.s.table; t != nil {
		return t.PD
	}
	return o.s.w.boot.Regions[0]
}

// Call implements order.Net.
func (o *singleOracle) Call(to raftid.StoreID, _ order.Method, payload []byte, done func([]byte, error)) {
	simNet{o.s}.Call(to, rpcid.Meta, payload, done)
	o.deadlines = append(o.deadlines, callDeadline{o.s.lastID, o.s.w.now + 100*time.Millisecond})
}

// Tick ends the calls that are past their deadline.
func (o *singleOracle) Tick(now time.Duration) {
	for len(o.deadlines) > 0 && o.deadlines[0].at <= now {
		id := o.deadlines[0].id
		o.deadlines = o.deadlines[1:]
		o.s.endCall(id, nil, errRemote)
	}
}

// ReadPointFunc is region.Replica.ReadPoint without blocking.
func (o *singleOracle) ReadPointFunc(done func(pdpb.ReadPoint, error)) {
	r := o.s.host.Get(singleGroup)
	if r == nil {
		done(pdpb.ReadPoint{}, regionpb.ErrorOf(regionpb.RegionNotFound))
		return
	}
	r.ReadIndex(func(index uint64, err error) {
		if err != nil {
			done(pdpb.ReadPoint{}, err)
			return
		}
		o.points = append(o.points, pendingPoint{r, index, done})
	})
}

// step answers the read points whose index is applied.
func (o *singleOracle) step() {
	points := o.points
	o.points = nil
	for _, p := range points {
		if at, ok := p.replica.PointAt(p.index); ok {
			p.done(at, nil)
		} else if p.replica != o.s.host.Get(singleGroup) {
			p.done(at, regionpb.ErrorOf(regionpb.Stopped))
		} else {
			o.points = append(o.points, p)
		}
	}
}

// Leader is the one region's; the term is not needed.
func (o *singleOracle) Leader() (leader raftid.StoreID, term uint64) {
	if r := o.s.host.Get(singleGroup); r != nil {
		leader, _ = r.Leader()
	}
	return leader, 0
}
