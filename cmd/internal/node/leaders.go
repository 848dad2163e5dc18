package node

import (
	"context"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/config"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// Where regions are led.
//
// A write visits its region's leader and that of the placement group. Where one store is both it takes
// fewer messages, and what the regions led there have to say travels and is synced together. So the
// regions of a new store are led where the placement group is, and follow it when that is led elsewhere
// from then on. That is right for as long as the node has time to spare. A busy node gives regions away, until
// no move would make the writes of the stores more even. It knows those of regions with a replica there; where
// that is not all of them every busy node would think that others have less, so only the one that leads the
// placement group gives any.
//
// Only the node that leads the placement group takes regions, and each follows once in a term of it: what that
// node has given away, or an operator has moved since, does not come back before the next term, so that
// nothing goes back and forth.

const (
	// lookEvery is the interval at which reconcileLoop calls arrange.
	lookEvery = time.Second
	// busyShare is the part of its processors that a node uses when it is busy, for busyLooks looks in a
	// row: a moment is not worth a move. calmShare is what it may use and still take regions, for calmLooks
	// looks: right after an election it is calm because nobody's writes get through.
	busyShare = 0.6
	busyLooks = 3
	calmShare = 0.3
	calmLooks = 3
	// gatherMax and giveMax bound the regions that are asked for at a look, and given away at a time: each is
	// without a leader for a round or two.
	gatherMax = 64
	giveMax   = 8
	// moveGain is by how much less than this store has now the other one must have after a move, in parts
	// of it: what is even but for a moment stays.
	moveGain = 0.1
	// gatherTimeout bounds how long a look waits for the leaders that it asks.
	gatherTimeout = lookEvery / 2
)

// leaders is what a node remembers from one look to the next. It belongs to reconcileLoop, but for alone.
type leaders struct {
	at   time.Time
	cpu  time.Duration // that the process had used
	busy int           // looks in a row at which it was busy
	calm int           // and those at which it was calm
	// writes of each region when it began to be.
	writes map[pdpb.RegionID]uint64
	// settled are the regions that have been led here in this term of the placement group.
	term    uint64
	settled map[pdpb.RegionID]bool
	// alone: every region with a replica here is led here.
	alone atomic.Bool
}

// seat is the store that is to lead a region of a new store.
func (r *regions) seat(d pdpb.Descriptor) raftid.StoreID {
	if r.together() {
		if leader, _ := r.order.Leader(); leader != 0 {
			if _, ok := peerOn(d, leader); ok {
				return leader
			}
		}
	}
	return d.Peers[0].Store
}

func (r *regions) together() bool {
	return r.order != nil && r.node.cfg.RegionLeaders == config.LeadersTogether
}

// arrange looks at who leads what.
func (r *regions) arrange() {
	l, now := &r.leaders, time.Now()
	passed := now.Sub(l.at)
	if !r.together() || passed < lookEvery/2 { // the look before was late, and this moment says nothing
		return
	}
	first, cpu := l.at.IsZero(), cpuUsed()
	used := float64(cpu-l.cpu) / (float64(passed) * float64(runtime.GOMAXPROCS(0)))
	l.at, l.cpu = now, cpu
	if first {
		return
	}
	if l.calm++; used >= calmShare {
		l.calm = 0
	}
	leader, term := r.order.Leader()
	if l.term != term {
		l.term, l.calm, l.settled = term, 0, map[pdpb.RegionID]bool{}
	}
	l.alone.Store(leader == r.node.self && r.gather(l.calm >= calmLooks))
	seesAll := len(r.node.members) <= replicasMax
	r.shareOut(used >= r.node.tuning.busyShare && (seesAll || leader == r.node.self))
}

// gather says whether all regions are led here and, if the node is calm, asks for those that are not and have
// not been in this term.
func (r *regions) gather(calm bool) (alone bool) {
	ctx, cancel := context.WithTimeout(r.node.ctx, gatherTimeout)
	defer cancel()
	alone = true
	asked := 0
	for _, h := range r.All() {
		leader, here := h.Leader()
		if here {
			r.leaders.settled[h.ID()] = true
			continue
		}
		alone = false
		if !calm || leader == 0 || r.leaders.settled[h.ID()] || asked == gatherMax {
			continue
		}
		asked++
		if err := r.node.transfer(ctx, leader, h.ID(), h.Self(), true); err != nil {
			r.node.log.Debug("a region was not asked for", zap.Uint64("region", uint64(h.ID())), zap.Error(err))
		}
	}
	return alone
}

// shareOut gives regions away if this node has been busy for a while.
func (r *regions) shareOut(busy bool) {
	l := &r.leaders
	if !busy {
		l.busy = 0
		return
	}
	l.busy++
	if l.busy > 1 && l.busy < busyLooks {
		return
	}
	before, list := l.writes, r.All()
	l.writes = make(map[pdpb.RegionID]uint64, len(list))
	known := make([]ledRegion, len(list))
	for i, h := range list {
		l.writes[h.ID()] = h.Stats().Writes
		known[i] = r.led(h, l.writes[h.ID()]-before[h.ID()])
	}
	if l.busy < busyLooks {
		return
	}
	l.busy = 1 // what has moved shows in the next ones
	moves := giveAway(r.node.self, known)
	if len(moves) == 0 {
		r.splitHot(known)
	}
	for _, m := range moves {
		to, _ := peerOn(r.Get(m.region).Descriptor(), m.to)
		r.node.log.Info("this node is busy; offering a region to another", zap.Uint64("region", uint64(m.region)), zap.Stringer("to", m.to))
		if err := r.node.store.Offer(m.region, to); err != nil {
			r.node.log.Warn("offer", zap.Uint64("region", uint64(m.region)), zap.Error(err))
		}
	}
}

// nodes is of how many nodes this one does the work.
func (r *regions) nodes() int {
	if r.leaders.alone.Load() {
		return oddUpTo(len(r.node.members), replicasMax)
	}
	return 1
}

// ledRegion is a region with a replica here.
type ledRegion struct {
	id     pdpb.RegionID
	leader raftid.StoreID
	writes uint64           // lately
	others []raftid.StoreID // that could lead it instead of this one
}

func (r *regions) led(h *hosted, writes uint64) ledRegion {
	leader, here := h.Leader()
	if here {
		leader = r.node.self
	}
	g := ledRegion{id: h.ID(), leader: leader, writes: writes}
	for _, p := range h.Descriptor().Peers {
		if p.Store != r.node.self && r.node.net.Alive(p.Store) {
			g.others = append(g.others, p.Store)
		}
	}
	return g
}

// move is a region that is to be led elsewhere.
type move struct {
	region pdpb.RegionID
	to     raftid.StoreID
}

// giveAway says which regions self should not lead any more, so that the writes of the stores become more
// even: again and again the one whose move leaves least to the busier of its two stores, of equals the smallest.
func giveAway(self raftid.StoreID, list []ledRegion) (moves []move) {
	load := map[raftid.StoreID]uint64{}
	var mine []ledRegion
	for _, g := range list {
		load[g.leader] += g.writes
		if g.leader == self && g.writes > 0 {
			mine = append(mine, g)
		}
	}
	for len(moves) < giveMax {
		at, best, least := -1, move{}, [3]uint64{}
		for i, g := range mine {
			for _, to := range g.others {
				if load[to]+g.writes > load[self]-uint64(moveGain*float64(load[self])) {
					continue
				}
				cost := [3]uint64{max(load[self]-g.writes, load[to]+g.writes), load[to], g.writes}
				if at < 0 || slices.Compare(cost[:], least[:]) < 0 {
					at, best, least = i, move{g.id, to}, cost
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
