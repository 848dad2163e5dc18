package placement

import (
	"slices"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

const (
	// BusyShare is the default share of its processors above which a node is busy.
	BusyShare = 0.6
	// A node sheds leaders after busySamples busy samples in a row, and takes leaders after calmSamples
	// below calmShare. One is not enough: right after an election no writes get through.
	busySamples = 3
	calmShare   = 0.3
	calmSamples = 3
	// gatherMax and shedMax bound the transfers per sample: each pauses a region for a round trip or two.
	gatherMax = 64
	shedMax   = 8
	// shedGain is how far below this store's present load the target must stay after a transfer.
	shedGain = 0.1
)

// Leaders is one store's policy for region leadership. Its owner calls Sample about once a second.
//
// A write visits its region's leader and pd's leader, and takes fewer messages and syncs if one store is
// both. So pd's leader gathers region leaders while it is calm, and a busy store sheds them until no
// transfer would even out the writes. A region is gathered once per term of pd, so one that was shed, or
// transferred by an operator, does not bounce back.
type Leaders struct {
	// BusyShare is the share of its processors above which this node is busy.
	BusyShare float64

	busy, calm int                      // consecutive samples
	writes     map[pdpb.RegionID]uint64 // counters at the start of the busy period
	term       uint64                   // of pd
	gathered   map[pdpb.RegionID]bool   // led locally at some time in that term
}

// LeaderAdvice is the result of one sample.
type LeaderAdvice struct {
	// Gather and Shed are transfers to and from this store. Leaders ignore them if the target lags.
	Gather, Shed []Transfer
	// Hot, if not 0, is a region to split so that half of it can be shed.
	Hot pdpb.RegionID
	// Colocated is true if this store leads pd and all its regions.
	Colocated bool
}

// Sample advises on leadership, given the share of its processors the node used since the last sample.
func (l *Leaders) Sample(v *LocalView, cpu float64) (a LeaderAdvice) {
	if l.calm++; cpu >= calmShare {
		l.calm = 0
	}
	if l.term != v.PDTerm || l.gathered == nil {
		l.term, l.calm, l.gathered = v.PDTerm, 0, map[pdpb.RegionID]bool{}
	}
	leadsPD := v.PDLeader == v.Self
	if leadsPD {
		a.Gather, a.Colocated = l.gather(v)
	}
	// A store that lacks some regions underestimates the others' load. If all such stores shed, leaders
	// would circulate.
	if cpu >= l.BusyShare && (v.HoldsAll || leadsPD) {
		a.Shed, a.Hot = l.relieve(v)
	} else {
		l.busy = 0
	}
	return a
}

func (l *Leaders) gather(v *LocalView) (transfers []Transfer, colocated bool) {
	colocated = true
	for i := range v.Regions {
		r := &v.Regions[i]
		if r.Leader == v.Self {
			l.gathered[r.ID] = true
			continue
		}
		colocated = false
		if l.calm < calmSamples || r.Leader == 0 || l.gathered[r.ID] || len(transfers) == gatherMax || v.reconfiguring(&r.Descriptor) {
			continue
		}
		if p, ok := r.PeerOn(v.Self); ok && v.canLead(r.ID, p) {
			transfers = append(transfers, Transfer{Group: r.ID, From: r.Leader, To: p, Reason: "colocating with the PD leader"})
		}
	}
	return transfers, colocated
}

func (l *Leaders) relieve(v *LocalView) (transfers []Transfer, hot pdpb.RegionID) {
	if l.busy++; l.busy > 1 && l.busy < busySamples {
		return nil, 0
	}
	before := l.writes
	l.writes = make(map[pdpb.RegionID]uint64, len(v.Regions))
	loads := make([]regionLoad, len(v.Regions))
	for i := range v.Regions {
		r := &v.Regions[i]
		l.writes[r.ID] = r.Writes
		// A replica that left and returned counts from zero again.
		loads[i] = regionLoad{id: r.ID, leader: r.Leader, writes: r.Writes - min(r.Writes, before[r.ID])}
		if !v.reconfiguring(&r.Descriptor) {
			for _, p := range v.successors(&r.Descriptor) {
				loads[i].others = append(loads[i].others, p.Store)
			}
		}
	}
	if l.busy < busySamples {
		return nil, 0
	}
	l.busy = 1 // the effect shows in the next period
	moves := shed(v.Self, loads)
	if len(moves) == 0 {
		return nil, hottest(v.Self, loads)
	}
	for _, m := range moves {
		i := slices.IndexFunc(loads, func(g regionLoad) bool { return g.id == m.region })
		to, _ := v.Regions[i].PeerOn(m.to)
		transfers = append(transfers, Transfer{Group: m.region, From: v.Self, To: to, Reason: "node is busy"})
	}
	return transfers, 0
}

// regionLoad is a local region's load in one busy period.
type regionLoad struct {
	id     pdpb.RegionID
	leader raftid.StoreID
	writes uint64
	others []raftid.StoreID // remote stores that could lead it
}

type handoff struct {
	region pdpb.RegionID
	to     raftid.StoreID
}

// shed chooses the regions that self should stop leading. It repeatedly takes the transfer that leaves
// the least load on the busier of its two stores, preferring the smaller region on a tie.
func shed(self raftid.StoreID, list []regionLoad) (moves []handoff) {
	load := map[raftid.StoreID]uint64{}
	var mine []regionLoad
	for _, g := range list {
		load[g.leader] += g.writes
		if g.leader == self && g.writes > 0 {
			mine = append(mine, g)
		}
	}
	for len(moves) < shedMax {
		at, best, least := -1, handoff{}, [3]uint64{}
		for i, g := range mine {
			for _, to := range g.others {
				if load[to]+g.writes > load[self]-uint64(shedGain*float64(load[self])) {
					continue
				}
				cost := [3]uint64{max(load[self]-g.writes, load[to]+g.writes), load[to], g.writes}
				if at < 0 || slices.Compare(cost[:], least[:]) < 0 {
					at, best, least = i, handoff{g.id, to}, cost
				}
			}
		}
		if at < 0 {
			break
		}
		load[self] -= mine[at].writes
		load[best.to] += mine[at].writes
		mine = slices.Delete(mine, at, at+1)
		moves = append(moves, best)
	}
	return moves
}
