package placement

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// mergeStall is how long a merge may make no progress before it is cancelled (K3). Its regions take writes
// meanwhile: a frozen leader aborts its attempt much sooner.
const mergeStall = time.Minute

// reportOverdue is several times the interval between the reports of a group whose step is repeated.
const reportOverdue = 10 * stepRetry

// mergeProgress changes whenever a merge advances.
type mergeProgress struct {
	merge                 pdpb.Merge
	epochs, snapshotBytes uint64
}

// mergeClock is how long a merge has made no progress, as of a round.
type mergeClock struct{ stalled, at, stoppedUntil time.Duration }

// advance counts the time since the last round. A comparison of the moving region can wait for minutes behind those of
// other moves, so it stops the clock until the next report is overdue. It does not reset the clock, because replicas
// that differ are compared again and again.
func (c *mergeClock) advance(now time.Duration, comparing bool) {
	if comparing {
		c.stoppedUntil = now + reportOverdue
	}
	if now > c.stoppedUntil {
		c.stalled += now - c.at
	}
	c.at = now
}

// merges plans the next step of each merge in the member table.
func (p *planner) merges(v View) {
	list, before := p.dir.Cluster.Merges, p.memory.merges
	if len(list)+len(before) == 0 {
		return
	}
	regions := map[pdpb.RegionID]*pdpb.Descriptor{}
	for _, m := range list {
		regions[m.Left], regions[m.Right] = nil, nil
	}
	for g := range membership.Groups(p.dir) {
		if _, wanted := regions[g.ID]; wanted {
			regions[g.ID] = g
		}
	}
	for old := range before {
		for _, id := range []pdpb.RegionID{old.merge.Left, old.merge.Right} {
			if regions[id] == nil {
				delete(p.memory.reports, id)
			}
		}
	}
	p.memory.merges = map[mergeProgress]mergeClock{}
	for _, m := range list {
		left, right := regions[m.Left], regions[m.Right]
		at := mergeProgress{merge: m, epochs: left.Epoch + right.Epoch}
		for _, peer := range p.memory.reports[m.Right].Peers {
			at.snapshotBytes += peer.SnapshotBytes
		}
		clock, known := before[at]
		if !known {
			clock.at = p.now
		}
		clock.advance(p.now, slices.Contains(p.comparing, m.Right))
		p.memory.merges[at] = clock
		switch store, reason := mergeObstacle(v, left, right); {
		case reason != "" || clock.stalled > mergeStall:
			p.wait(left, store, "cancelling the merge: "+cmp.Or(reason, "it makes no progress"))
			p.mergeCommand(pdpb.CancelMerge, m)
		case !left.Colocated(right):
			p.colocate(left, right)
		case m.Attempt != 0:
			// In key order, as transactions lock: one that holds the right region never waits for the left.
			if p.freeze(left, m) && p.freeze(right, m) && p.allCopies(left, right) {
				p.mergeCommand(pdpb.CommitMerge, m)
			}
		case p.allCopies(left, right): // a replica that lags would prolong the pause
			p.mergeCommand(pdpb.OpenMerge, m)
		}
	}
}

func (p *planner) mergeCommand(kind pdpb.CommandKind, m pdpb.Merge) {
	p.round.Commands = append(p.round.Commands, pdpb.Command{Kind: kind, Merge: m})
}

// mergeObstacle returns what keeps two regions from merging and does not pass by itself, if anything.
func mergeObstacle(v View, left, right *pdpb.Descriptor) (store raftid.StoreID, reason string) {
	for _, peer := range slices.Concat(left.Peers, right.Peers) {
		switch m, _ := v.Directory.Cluster.Member(peer.Store); {
		case !v.Alive(peer.Store):
			return peer.Store, "a replica's store is down"
		case m.State == pdpb.MemberLearner:
			return peer.Store, "a replica is on a learner member"
		case m.Leaving || m.Draining:
			return peer.Store, "a replica's store is " + m.Status()
		}
	}
	return 0, ""
}

func checkMerge(v View, m pdpb.Merge) error {
	if store, reason := mergeObstacle(v, membership.Group(v.Directory, m.Left), membership.Group(v.Directory, m.Right)); reason != "" {
		return fmt.Errorf("%w: %s (member %s)", pdpb.RefusedCannotMerge, reason, store)
	}
	return nil
}

// colocate moves the right region's replicas to the left region's stores, one at a time.
func (p *planner) colocate(left, right *pdpb.Descriptor) {
	p.wait(left, 0, "the regions to merge are moving to the same stores")
	from, to := without(right.Voters(), left.Voters()), without(left.Voters(), right.Voters())
	if _, moving := p.dir.Cluster.MoveOf(right.ID); !moving && left.OnlyVoters() && right.OnlyVoters() && len(from) > 0 && len(to) > 0 {
		p.round.Commands = append(p.round.Commands, pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: right.ID, From: from[0], To: to[0]}})
	}
}

// freeze reports whether a region is frozen for a merge's attempt, and otherwise asks its leader to freeze it.
func (p *planner) freeze(g *pdpb.Descriptor, m pdpb.Merge) bool {
	p.poll(g)
	report, ok := p.report(g)
	if ok && report.Frozen == 0 {
		change := pdpb.PeerChange{Group: g.ID, Epoch: g.Epoch, Kind: pdpb.Freeze, Attempt: m.Attempt}
		p.round.Steps = append(p.round.Steps, Step{Group: g.ID, Leader: report.Leader, Change: change})
		delete(p.memory.reports, g.ID)
	}
	return ok && report.Frozen == m.Attempt
}

// allCopies reports whether every replica of the regions is a copy. In a frozen region, a copy has flushed the
// freeze (M5).
func (p *planner) allCopies(regions ...*pdpb.Descriptor) bool {
	all := true
	for _, g := range regions {
		p.poll(g)
		report, ok := p.report(g)
		all = all && ok
		for _, peer := range g.Peers {
			if ok && !report.Peer(peer.Store).Copy {
				p.wait(g, peer.Store, "the merge waits for this replica to catch up and flush")
				all = false
			}
		}
	}
	return all
}
