package members

import (
	"context"
	"fmt"
	"time"

	"braid/cmd/internal/server/admin"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/router"
)

const (
	// removalPoll is how often a waiting removal asks for the progress of its copies.
	removalPoll = 500 * time.Millisecond
	// silentWorkMax is how long a replica may be installed, which reports no progress, and count as advancing.
	silentWorkMax = 2 * time.Minute
)

var errRemoved = fmt.Errorf("this member has been removed: %w", admin.ErrUnavailable)

// awaitRemoval returns once a leaving member is gone. It restarts the request timeout while the member's replicas advance.
// It fails at a difference that only an operator can settle, because a timeout would not name it.
func (s *Service) awaitRemoval(ctx context.Context, id raftid.StoreID) error {
	var progress removalProgress
	for {
		soon, cancel := context.WithTimeout(ctx, removalPoll)
		err := await(soon, func() bool { return s.cfg.Peers.Table().IsRemoved(id) })
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		groups := groupsOn(s.cfg.Oracle.Directory(), id)
		reports := s.allReports(ctx, groups)
		for _, r := range reports {
			if r.Undecided && s.cfg.Peers.Alive(id) { // a dead member waits for no comparison
				return fmt.Errorf("the member stays until region %d can do without it: %s", r.Group, r.Obstacle)
			}
		}
		if progress.advanced(groups.Regions, reports, s.now()) {
			router.Progress(ctx)
		}
	}
}

// groupsOn returns a directory that lists the groups with a replica on a store as its regions.
func groupsOn(d *order.Directory, store raftid.StoreID) *order.Directory {
	var groups order.Directory
	for g := range membership.Groups(d) {
		if _, present := g.PeerOn(store); present {
			groups.Regions = append(groups.Regions, *g)
		}
	}
	return &groups
}

// removalProgress follows the groups that a leaving member is still in.
type removalProgress struct {
	groups   int
	learners map[learnerID]pdpb.PeerReport // the most bytes and the least lag so far: a copy that starts over is no progress
	last     time.Duration                 // when something advanced
}

type learnerID struct {
	group raftid.GroupID
	store raftid.StoreID
}

// advanced reports whether a group has left the member or a copy has advanced since the last call, or is being compared.
func (p *removalProgress) advanced(groups []pdpb.Descriptor, reports []pdpb.GroupReport, now time.Duration) bool {
	if p.learners == nil {
		p.learners, p.groups, p.last = map[learnerID]pdpb.PeerReport{}, len(groups), now
	}
	byGroup := map[raftid.GroupID]pdpb.GroupReport{}
	for _, r := range reports {
		byGroup[r.Group] = r
	}
	advanced, working := len(groups) < p.groups, false
	p.groups = len(groups)
	for _, g := range groups {
		advanced = advanced || byGroup[g.ID].Comparing
		for _, peer := range byGroup[g.ID].Peers {
			if !g.HasRole(peer.Store, pdpb.Learner) {
				continue
			}
			id := learnerID{g.ID, peer.Store}
			best, known := p.learners[id]
			if !known {
				best.Lag = peer.Lag
			}
			advanced = advanced || peer.SnapshotBytes > best.SnapshotBytes || !peer.Copy && peer.Lag < best.Lag
			working = working || peer.Installing
			p.learners[id] = pdpb.PeerReport{SnapshotBytes: max(best.SnapshotBytes, peer.SnapshotBytes), Lag: min(best.Lag, peer.Lag)}
		}
	}
	if advanced {
		p.last = now
	}
	return advanced || working && now-p.last < silentWorkMax
}
