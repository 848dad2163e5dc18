package membership

import (
	"cmp"
	"slices"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// movesMax bounds the unfinished moves, because the table travels whole. Further moves are refused.
const movesMax = 256

// Apply returns the table after a command. It is d.Cluster itself if the command is refused or has been applied
// before.
func Apply(d *order.Directory, cmd *pdpb.Command) (*pdpb.Cluster, pdpb.Refusal) {
	old := d.Cluster
	switch {
	case cmd.Kind == pdpb.RaiseLevel && cmd.Level <= pdpb.LevelMembership:
		return createTable(d, cmd)
	case old == nil:
		return nil, pdpb.RefusedLevel
	case cmd.IfVersion != 0 && cmd.IfVersion != old.Version:
		return old, pdpb.RefusedStale
	}
	c := clone(old)
	var refusal pdpb.Refusal
	switch cmd.Kind {
	case pdpb.ReadTable:
	case pdpb.RaiseLevel:
		refusal = raise(c, cmd.Level)
	case pdpb.Convert:
		refusal = convert(c)
	case pdpb.PauseScheduler, pdpb.ResumeScheduler:
		c.Paused = cmd.Kind == pdpb.PauseScheduler
	case pdpb.FinishLeaseRepair:
		if c.LeaseRepair == cmd.Revision { // otherwise a later recovery needs another pass
			c.LeaseRepair = 0
		}
	case pdpb.SetReplicas:
		refusal = setReplicas(c, cmd.Replicas)
	case pdpb.AddMember:
		refusal = add(c, cmd)
	case pdpb.StartMove:
		refusal = startMove(d, c, cmd.Move)
	case pdpb.StartMerge:
		refusal = startMerge(d, c, cmd.Merge)
	case pdpb.CancelMerge:
		dropMerge(c, cmd.Merge.Left)
	case pdpb.CancelMove:
		c.Moves = slices.DeleteFunc(c.Moves, func(m pdpb.Move) bool { return m.Group == cmd.Move.Group })
	default:
		refusal = changeMember(d, c, cmd)
	}
	if refusal != 0 {
		return old, refusal
	}
	return successor(old, c), 0
}

// Register returns the table after a member has published its name and client URLs. Its peer URLs change only
// by UpdateMember.
func Register(old *pdpb.Cluster, s pdpb.Store) (*pdpb.Cluster, pdpb.Refusal) {
	i, found := find(old, s.ID)
	if !found {
		return old, pdpb.RefusedNotFound
	}
	c := clone(old)
	m := &c.Members[i]
	m.Name, m.ClientURLs, m.Started = s.Name, s.ClientURLs, true
	return successor(old, c), 0
}

// PeersChanged returns the table after a group's configuration has become g.
func PeersChanged(old *pdpb.Cluster, g *pdpb.Descriptor) *pdpb.Cluster {
	if _, moving := old.MoveOf(g.ID); !moving && g.ID != old.PD.ID {
		return old
	}
	c := clone(old)
	if g.ID == c.PD.ID {
		c.PD = *g
	}
	c.Moves = slices.DeleteFunc(c.Moves, func(m pdpb.Move) bool {
		from, present := g.PeerOn(m.From)
		// If both vote, the target has replaced another member and the move is no longer possible.
		return m.Group == g.ID && (!present || from.Role == pdpb.Voter && g.HasRole(m.To, pdpb.Voter))
	})
	return successor(old, c)
}

func clone(old *pdpb.Cluster) *pdpb.Cluster {
	c := *old
	c.Members, c.Removed, c.Moves = slices.Clone(c.Members), slices.Clone(c.Removed), slices.Clone(c.Moves)
	c.Merges = slices.Clone(c.Merges)
	return &c
}

// successor gives an edited clone the next version, unless nothing has changed.
func successor(old, edited *pdpb.Cluster) *pdpb.Cluster {
	if slices.Equal(old.Append(nil), edited.Append(nil)) {
		return old
	}
	edited.Version++
	return edited
}

func find(c *pdpb.Cluster, id raftid.StoreID) (int, bool) {
	return slices.BinarySearchFunc(c.Members, id, func(m pdpb.Member, id raftid.StoreID) int { return cmp.Compare(m.ID, id) })
}

func raise(c *pdpb.Cluster, level pdpb.Level) pdpb.Refusal {
	if level > min(c.Level+1, pdpb.LevelMax) {
		return pdpb.RefusedInvalid
	}
	c.Level = max(c.Level, level)
	return 0
}

func createTable(d *order.Directory, cmd *pdpb.Command) (*pdpb.Cluster, pdpb.Refusal) {
	switch {
	case cmd.Level != pdpb.LevelMembership || cmd.Replicas < 1 || len(d.Regions) == 0:
		return d.Cluster, pdpb.RefusedInvalid
	case d.Cluster != nil:
		return d.Cluster, 0
	}
	c := &pdpb.Cluster{Version: 1, Level: cmd.Level, Replicas: cmd.Replicas, PD: cmd.PD}
	if d.Mode == pdpb.SingleGroup {
		c.PD = d.Regions[0]
	} else if c.PD.ID != raftid.PDGroup || len(c.PD.Peers) == 0 {
		return nil, pdpb.RefusedInvalid
	}
	for _, s := range d.Stores {
		c.Members = append(c.Members, pdpb.Member{Store: s, Started: len(s.ClientURLs) > 0})
	}
	return c, 0
}

func add(c *pdpb.Cluster, cmd *pdpb.Command) pdpb.Refusal {
	at, exists := find(c, cmd.Member)
	switch {
	case cmd.Member == 0:
		return pdpb.RefusedInvalid
	case exists || c.IsRemoved(cmd.Member):
		return pdpb.RefusedMemberExists
	}
	if refusal := checkURLs(c, cmd); refusal != 0 {
		return refusal
	}
	m := pdpb.Member{Store: pdpb.Store{ID: cmd.Member, PeerURLs: cmd.PeerURLs}, State: pdpb.MemberPromoting}
	if cmd.Learner {
		if count(c, func(m *pdpb.Member) bool { return m.State == pdpb.MemberLearner }) >= cmd.LearnersMax {
			return pdpb.RefusedTooManyLearners
		}
		m.State = pdpb.MemberLearner
	}
	c.Members = slices.Insert(c.Members, at, m)
	return 0
}

func checkURLs(c *pdpb.Cluster, cmd *pdpb.Command) pdpb.Refusal {
	if len(cmd.PeerURLs) == 0 {
		return pdpb.RefusedInvalid
	}
	for i := range c.Members {
		m := &c.Members[i]
		if m.ID != cmd.Member && slices.ContainsFunc(m.PeerURLs, func(u string) bool { return slices.Contains(cmd.PeerURLs, u) }) {
			return pdpb.RefusedPeerURLExists
		}
	}
	return 0
}

// changeMember applies a command about an existing member to c, which is discarded after a refusal.
func changeMember(d *order.Directory, c *pdpb.Cluster, cmd *pdpb.Command) pdpb.Refusal {
	i, found := find(c, cmd.Member)
	if !found {
		return pdpb.RefusedNotFound
	}
	switch m := &c.Members[i]; cmd.Kind {
	case pdpb.ClaimMember:
		if cmd.Claim == 0 {
			return pdpb.RefusedInvalid
		}
		if m.Started && m.Claim != cmd.Claim {
			return pdpb.RefusedClaimed
		}
		m.Started, m.Claim = true, cmd.Claim
	case pdpb.UpdateMember:
		m.PeerURLs = cmd.PeerURLs
		return checkURLs(c, cmd)
	case pdpb.PromoteMember:
		switch {
		case m.State == pdpb.MemberVoter, m.State == pdpb.MemberPromoting && !m.Started:
			return pdpb.RefusedNotLearner
		case !m.Started || m.Leaving:
			return pdpb.RefusedLearnerNotReady
		}
		m.State = pdpb.MemberPromoting
	case pdpb.FinishPromotion:
		if m.State == pdpb.MemberLearner || m.Leaving || !Promoted(d, m.ID) {
			return pdpb.RefusedUnfinished
		}
		m.State = pdpb.MemberVoter
	case pdpb.RemoveMember:
		m.Leaving = true
		if count(c, func(m *pdpb.Member) bool { return m.CanVote() && m.Started }) == 0 {
			return pdpb.RefusedNotEnoughStarted
		}
		dropMovesTo(c, m.ID)
	case pdpb.FinishRemoval:
		if !m.Leaving || HasReplicas(d, m.ID) {
			return pdpb.RefusedUnfinished
		}
		c.Removed = append(c.Removed, m.ID)
		slices.Sort(c.Removed)
		c.Members = slices.Delete(c.Members, i, i+1)
	case pdpb.DrainMember:
		m.Draining = true
		if count(c, acceptsReplicas) < VotersMax(d, raftid.FirstRegion) {
			return pdpb.RefusedTooFewStores
		}
		dropMovesTo(c, m.ID)
	case pdpb.UndrainMember:
		m.Draining = false
	default:
		return pdpb.RefusedInvalid
	}
	return 0
}

func acceptsReplicas(m *pdpb.Member) bool { return m.CanVote() && m.Started && !m.Draining }

func dropMovesTo(c *pdpb.Cluster, id raftid.StoreID) {
	c.Moves = slices.DeleteFunc(c.Moves, func(m pdpb.Move) bool { return m.To == id })
}

func startMove(d *order.Directory, c *pdpb.Cluster, move pdpb.Move) pdpb.Refusal {
	g := Group(d, move.Group)
	current, moving := c.MoveOf(move.Group)
	to, known := c.Member(move.To)
	switch {
	case g == nil:
		return pdpb.RefusedNoRegion
	case moving && current == move:
		return 0
	case moving:
		return pdpb.RefusedMoving
	case hindersMerge(d, move):
		return pdpb.RefusedMerging
	case !known:
		return pdpb.RefusedNotFound
	case !g.HasRole(move.From, pdpb.Voter):
		return pdpb.RefusedNoSource
	case slices.Contains(g.Voters(), move.To):
		return pdpb.RefusedTargetHasReplica
	case !acceptsReplicas(&to):
		return pdpb.RefusedBadTarget
	case len(c.Moves) >= movesMax:
		return pdpb.RefusedTooManyMoves
	}
	c.Moves = append(c.Moves, move)
	return 0
}
