package raftstore

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"braid/internal/raftid"
)

// Sleep (B12), in order: a leader that for QuiesceTicks had nothing to do, whose followers all
// answered recently and hold exactly its log, all of it committed, tells them so in one control
// and stops ticking. A follower that holds the same log takes the commit index from it and stops
// ticking too. Nobody sends anything. What wakes a replica: any message that says something new,
// a proposal or question of its machine, a shell that noticed a silent store.
//
// Elections stay safe: the control is stepped as a heartbeat first, so the follower's clock
// stands at the beginning of an election timeout and goes on from there when it wakes. A leader
// sleeps only while a quorum counts as recently active, so its first quorum check after
// waking does not find it alone because it slept. If the control is lost, the follower times out,
// its pre-vote wakes the leader, and the leader's heartbeat settles it.
//
// Followers on stores that are down do not count, as long as the others are a quorum. The leader wakes
// when such a store returns.

// quiesce is called at the end of a turn.
func (g *Group) quiesce(ticks int, crowded bool) {
	if g.state != raft.StateLeader || g.cfg.QuiesceTicks < 0 {
		return
	}
	if g.asleep {
		if g.parked || !g.cfg.Machine.Idle() {
			g.wake()
		}
		return
	}
	if !g.settled() {
		g.idleTicks = 0
		return
	}
	g.idleTicks += ticks
	if ticks == 0 || g.idleTicks < g.cfg.QuiesceTicks && !crowded || !g.followersSettled() {
		return
	}
	lastTerm, _ := g.log.TermAt(g.last)
	for _, to := range g.peers {
		if g.isDown(to) {
			continue
		}
		g.out.Controls = append(g.out.Controls, Control{
			Kind: ControlQuiesce, From: g.cfg.Replica, To: to, Term: g.term, Index: g.last, LogTerm: lastTerm,
		})
	}
	g.Truncate(g.released) // what was kept for a slow follower
	g.asleep, g.heir = true, succession{}
}

// settled says that this replica has nothing to do or to wait for.
func (g *Group) settled() bool {
	return !g.uninitialized && g.committed == g.last && g.last == g.log.LastIndex() && g.token == g.durable &&
		g.sending == 0 && g.install == nil && !g.parked && g.checkpoint == nil && g.reading == 0 && len(g.reads) == 0 &&
		!g.polls.active() && !g.changed && !g.out.Again && g.cfg.Machine.Idle()
}

func (g *Group) followersSettled() bool {
	if g.rn.BasicStatus().LeadTransferee != raft.None {
		return false
	}
	ok, live := true, map[uint64]bool{}
	g.rn.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		switch r := raftid.ReplicaID(id); {
		case r == g.cfg.Replica:
			live[id] = true
		case !g.isDown(r):
			live[id] = true
			ok = ok && pr.Match == g.last && pr.State == tracker.StateReplicate && pr.RecentActive
		}
	})
	return ok && hasMajority(g.conf.GetVoters(), live) && hasMajority(g.conf.GetVotersOutgoing(), live)
}

// hasMajority is true for no voters, as in the unused half of a configuration.
func hasMajority(voters []uint64, live map[uint64]bool) bool {
	return len(voters) == 0 || raftid.IsQuorum(voters, func(id uint64) bool { return live[id] })
}

func (g *Group) isDown(r raftid.ReplicaID) bool {
	store, ok := g.StoreOf(r)
	return ok && g.cfg.Alive != nil && !g.cfg.Alive(store)
}

// slowestFollower is the lowest index that a live follower still lacks nothing below; followers
// that are silent or wait for a snapshot do not count.
func (g *Group) slowestFollower() uint64 {
	lowest := g.last
	g.rn.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		// Each quorum check clears RecentActive until the next response.
		active := pr.RecentActive || pr.State == tracker.StateReplicate && g.cfg.Alive != nil && !g.isDown(raftid.ReplicaID(id))
		if id != uint64(g.cfg.Replica) && active && pr.State != tracker.StateSnapshot {
			lowest = min(lowest, pr.Match)
		}
	})
	return lowest
}

// wake ends sleep; a leader then normally stays awake for QuiesceTicks. Messages to a leader that
// is awake do not put sleep off by themselves: answers to heartbeats come all the time.
func (g *Group) wake() {
	if g.asleep {
		g.asleep, g.idleTicks = false, 0
	}
}

// takeQuiesce puts a follower to sleep, if it holds the leader's log. Otherwise it stays awake,
// and its election timeout will wake the leader.
func (g *Group) takeQuiesce(c *Control) {
	g.drain()
	if c.Term != g.term || g.state != raft.StateFollower || g.install != nil || g.uninitialized ||
		g.last != c.Index || g.lead != raft.None && g.lead != uint64(c.From) {
		return
	}
	if t, ok := g.log.TermAt(g.last); !ok || t != c.LogTerm {
		return
	}
	g.quieting = true
	err := g.rn.Step(&raftpb.Message{
		Type: raftpb.MsgHeartbeat.Enum(), To: new(uint64(g.cfg.Replica)), From: new(uint64(c.From)),
		Term: new(c.Term), Commit: new(c.Index),
	})
	g.drain()
	g.quieting = false
	if err != nil || g.committed != g.last || g.token != g.durable {
		return
	}
	g.asleep, g.leaderSilence, g.heir = true, 0, succession{}
}

// NeedsState says whether the replica waits for a snapshot.
func (g *Group) NeedsState() bool { return g.uninitialized }
