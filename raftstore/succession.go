package raftstore

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"braid/internal/raftid"
)

// A store that is down takes the leaders of many groups with it. Raft would notice that in each group
// by itself: an election timeout after the leader's last word, up to twice as long by chance, and
// longer where the leader can still be heard and hears nobody, because it goes on for up to two
// timeouts until it counts its quorum. Who looks after the stores knows it of all groups at the same
// moment, so their replicas do not wait: they forget the leader, which lets them vote for another at
// once, and campaign one after another, so that they do not get into each other's way.
//
// That decides nothing about safety. A leader that is alive after all is found again by its next
// heartbeat, or is deposed as in any other election: pre-votes are refused by whoever has not
// forgotten it.

// successionTicks is what a replica leaves to the one before it for winning its election, and how
// often it tries again; the others may have noticed a little later. It grows with the election timeout,
// which is how operators describe a slow network.
func (g *Group) successionTicks() int { return max(2, g.cfg.ElectionTicks/5) }

// splitVotesMax is the number of terms after the lost leader's in which a split vote restarts the turns. They are
// fixed, so a slow disk and link can make them collide every time, and only raft's random timeout ends that.
const splitVotesMax = 3

// succession is a follower's part in replacing a leader whose store is down.
type succession struct {
	next int // ticks until it campaigns
	left int // ticks until it leaves that to raft's own timeout; zero: there is nothing to do
	rank int
	lost raftid.ReplicaID
	from uint64 // the lost leader's term

	term    uint64   // of its last candidacy
	refused []uint64 // replicas that refused it in that term

	// ignored is the first pre-vote since the leader was last heard. Raft drops those while it knows a leader.
	ignored *raftpb.Message
}

// notePreVote keeps the request of a replica that may have noticed the loss of the leader first.
func (s *succession) notePreVote(g *Group, m *raftpb.Message) {
	if s.ignored == nil && g.state == raft.StateFollower && g.lead != raft.None {
		s.ignored = proto.CloneOf(m)
	}
}

// voteRefused starts the turns again once the candidate cannot win without the stores that are down. Replicas that
// notice the loss a turn apart campaign at the same moment, and would otherwise wait for raft's timeout as candidates.
func (s *succession) voteRefused(g *Group, from, term uint64) {
	if s.left == 0 || term != g.term {
		return
	}
	if s.term != term {
		s.term, s.refused = term, nil
	}
	if slices.Contains(s.refused, from) {
		return
	}
	if s.refused = append(s.refused, from); s.defeated(g) && term <= s.from+splitVotesMax {
		s.next, s.left = s.firstTurn(g), g.cfg.ElectionTicks
	}
}

// firstTurn is the wait after a failed election. The first tick may come at once. The second lets a winner say so.
func (s *succession) firstTurn(g *Group) int { return 2 + s.rank*g.successionTicks() }

// undecided reports whether the replica is a candidate that can still win, or has voted for a live one. A new term
// would discard the votes that are on their way, or depose the winner.
func (s *succession) undecided(g *Group) bool {
	if g.state == raft.StateCandidate {
		return !s.defeated(g)
	}
	vote := raftid.ReplicaID(g.rn.BasicStatus().GetVote())
	return g.term > s.from && vote != 0 && vote != g.cfg.Replica && !g.isDown(vote)
}

func (s *succession) defeated(g *Group) bool {
	if s.term != g.term {
		return false
	}
	possible := map[uint64]bool{}
	for _, id := range slices.Concat(g.conf.GetVoters(), g.conf.GetVotersOutgoing()) {
		r := raftid.ReplicaID(id)
		possible[id] = r != s.lost && !g.isDown(r) && !slices.Contains(s.refused, id)
	}
	return !hasMajority(g.conf.GetVoters(), possible) || !hasMajority(g.conf.GetVotersOutgoing(), possible)
}

// storeDown is told that a store with a replica of the group is down.
func (g *Group) storeDown(store raftid.StoreID) {
	if at, ok := g.StoreOf(raftid.ReplicaID(g.lead)); g.asleep && g.state == raft.StateFollower && ok && at != store {
		return // its leader counts the quorum
	}
	g.wake()
	g.drain() // what came in this turn may tell of another leader
	for _, c := range g.catchUps {
		if at, _ := g.StoreOf(c.to); at == store && c.delivered {
			c.failed = true
		}
	}
	if at, ok := g.StoreOf(g.Transferee()); ok && at == store {
		// Raft would refuse writes for a whole election timeout. A transfer to the leader itself ends the one under way.
		g.rn.TransferLeader(uint64(g.cfg.Replica))
	}
	if g.state == raft.StateLeader || g.lead == raft.None {
		return
	}
	lost := raftid.ReplicaID(g.lead)
	if at, ok := g.StoreOf(lost); ok && at == store {
		g.heir.begin(g, lost)
	}
}

// begin makes a follower forget its leader, and wait for its turn to campaign.
func (s *succession) begin(g *Group, lost raftid.ReplicaID) {
	if err := g.rn.ForgetLeader(); err != nil {
		g.cfg.Logger.Debugf("forgetting leader %d: %v", lost, err)
		return
	}
	g.drain()
	rank, ok := g.voterStandings().Turn(g.cfg.ID, lost)
	if !ok {
		return
	}
	ignored := s.ignored
	*s = succession{next: rank * g.successionTicks(), left: g.cfg.ElectionTicks, rank: rank, lost: lost, from: g.term}
	// The earlier candidate tries again only after a whole round, so this replica would otherwise overtake it (K9).
	if rank > 0 && ignored != nil {
		g.step(ignored)
	}
	g.succeed(0)
}

// storeUp begins the turns again, because the store that has returned may have the vote that was missing.
func (s *succession) storeUp(g *Group) {
	if s.left > 0 && g.state == raft.StatePreCandidate {
		s.next = min(s.next, s.rank*g.successionTicks())
	}
}

// succeed campaigns when it is this replica's turn, and again while there is no leader, for an election timeout.
func (g *Group) succeed(ticks int) {
	if g.heir.left == 0 {
		return
	}
	g.drain()
	if raftid.ReplicaID(g.lead) == g.heir.lost {
		g.heir = succession{}
		return
	}
	if g.lead != raft.None {
		// A rival that already has its pre-votes can still depose the new leader. The turns then start again.
		g.heir.next = g.heir.firstTurn(g)
	} else if g.heir.next -= ticks; g.heir.next <= 0 {
		g.heir.next = g.successionTicks() * max(len(g.conf.GetVoters())-1, 1)
		if !g.heir.undecided(g) {
			g.startElection()
		}
	}
	g.heir.left = max(g.heir.left-ticks, 0)
}
