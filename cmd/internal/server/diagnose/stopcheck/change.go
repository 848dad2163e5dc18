package stopcheck

import (
	"slices"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/internal/raftid"
)

// change bounds the voters that a group can have after the steps that are under way. A stopped member shows as alive
// for a moment, so the planner may still give it a vote, or take one from a member that is needed.
type change struct {
	// staying are the voters that remain in any case, and leaving those that may lose their vote.
	staying, leaving []uint64
	// joining may gain one.
	joining []uint64
	// want is the number of voters that the group should have.
	want int
	// expected is set if the voters will change by themselves.
	expected bool
}

func (c *check) changeOf(g *doctorpb.Group) change {
	ch, move := change{want: int(c.RegionVoters)}, c.moves[g.Id]
	if g == c.Pd {
		ch.want = int(c.PdVoters)
	}
	for _, m := range c.Members {
		learns := holds(g, m.Id) && m.State != "learner" && m.State != "leaving"
		if (learns || m.Id == move.GetToStore()) && !slices.Contains(voters(g), m.Id) && c.Heard(m.Id) {
			ch.joining = append(ch.joining, m.Id)
		}
	}
	joint := false
	for _, p := range g.Peers {
		state := c.members[p.Store].GetState()
		switch {
		case p.Role == adminpb.Peer_LEARNER:
		case p.Role == adminpb.Peer_DEMOTING:
			joint = true
		case p.Store == move.GetFromStore(), state == "leaving", state == "draining":
			ch.leaving = append(ch.leaving, p.Store)
		default:
			ch.staying, joint = append(ch.staying, p.Store), joint || p.Role == adminpb.Peer_INCOMING
		}
	}
	present := len(ch.staying) + len(ch.leaving)
	if ch.want == 0 { // the endpoint does not know
		ch.want = present
	}
	// If there are too many candidates, nothing says which voter has to make room.
	if len(ch.staying)+len(ch.joining) > ch.want {
		ch.staying, ch.leaving = nil, append(ch.leaving, ch.staying...)
	}
	ch.expected = joint || present != ch.want || len(ch.joining) > 0
	return ch
}

// keepsQuorum reports whether the stores that count are a majority of the worst possible voters, at each number of
// voters between the present one and the wanted one.
func (ch *change) keepsQuorum(counts func(uint64) bool) bool {
	missing := func(stores []uint64) (n int) {
		for _, id := range stores {
			if !counts(id) {
				n++
			}
		}
		return n
	}
	present, optional := len(ch.staying)+len(ch.leaving), slices.Concat(ch.leaving, ch.joining)
	for size := min(present, ch.want); size <= min(max(present, ch.want), present+len(ch.joining)); size++ {
		absent := missing(ch.staying) + min(missing(optional), size-len(ch.staying))
		if size-absent < raftid.Quorum(size) {
			return false
		}
	}
	return true
}

// voters includes both halves of a joint configuration.
func voters(g *doctorpb.Group) (stores []uint64) {
	for _, p := range g.Peers {
		if p.Role != adminpb.Peer_LEARNER {
			stores = append(stores, p.Store)
		}
	}
	return stores
}

func holds(g *doctorpb.Group, store uint64) bool {
	return slices.ContainsFunc(g.GetPeers(), func(p *adminpb.Peer) bool { return p.Store == store })
}

func quorumOf(g *doctorpb.Group, counts func(uint64) bool) bool {
	d := doctor.Descriptor(g)
	return d.QuorumOf(func(store raftid.StoreID) bool { return counts(uint64(store)) })
}
