package placement

import (
	"fmt"
	"slices"
	"strings"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// replacedSuffix frees the peer URLs of a dead member for its replacement, because the table takes each URL only once.
// As a fragment it changes no address, and an interrupted request can still read the original.
const replacedSuffix = "#replaced"

// Denial is the reason why a replacement or a removal of several members cannot go ahead.
type Denial string

func (d Denial) Error() string { return string(d) }

func deny(format string, args ...any) error { return Denial(fmt.Sprintf(format, args...)) }

// NextReplacementCommand returns the member that replaces a dead one (N13), and the next command, or nil once the table
// holds the whole request. Without peerURLs, the new member gets those of the old one. reports tell whether the old one
// responds to its groups' leaders, which this node may not see.
//
// The new member is added before the old one leaves, so that no other store begins to receive the replicas.
func NextReplacementCommand(v View, old raftid.StoreID, peerURLs []string, reports []pdpb.GroupReport) (raftid.StoreID, *pdpb.Command, error) {
	c := v.Directory.Cluster
	dead, listed := c.Member(old)
	isReplacement := slices.ContainsFunc(membership.Replacements(c), func(r membership.Replacement) bool { return r.New == old })
	if isReplacement && (!dead.Started || v.Alive(old)) { // a repeated request: the name is the new member's by now
		cmd, err := readdress(dead, peerURLs)
		return old, cmd, err
	}
	id := membership.ReplacementID(c, old)
	newcomer, added := c.Member(id)
	switch {
	case added && (!listed || dead.Leaving):
		cmd, err := readdress(newcomer, peerURLs)
		return id, cmd, err
	case c.IsRemoved(old):
		return 0, nil, deny("it has been removed already; add a member with braid --join")
	case !listed:
		return 0, nil, pdpb.RefusedNotFound
	case v.Alive(old) && slices.ContainsFunc(c.Removed, func(id raftid.StoreID) bool { return membership.ReplacementID(c, id) == old }):
		// Success could make a script go on to wipe it.
		return 0, nil, deny("it responds, and has itself replaced a member; that replacement is complete, and needs nothing more")
	}
	if err := checkReplaceable(newLayout(v), &dead, reports); err != nil {
		return 0, nil, err
	}
	if added {
		return id, &pdpb.Command{Kind: pdpb.RemoveMember, Member: old}, nil
	}
	var original, freed []string
	for _, u := range dead.PeerURLs {
		u = strings.TrimSuffix(u, replacedSuffix)
		original, freed = append(original, u), append(freed, u+replacedSuffix)
	}
	if len(peerURLs) == 0 {
		peerURLs = original
	}
	taken := func(m pdpb.Member) bool {
		return slices.ContainsFunc(m.PeerURLs, func(u string) bool { return slices.Contains(peerURLs, u) })
	}
	switch {
	case slices.ContainsFunc(c.Members, func(m pdpb.Member) bool { return m.ID != old && taken(m) }):
		return 0, nil, pdpb.RefusedPeerURLExists
	case taken(dead):
		return id, &pdpb.Command{Kind: pdpb.UpdateMember, Member: old, PeerURLs: freed}, nil
	}
	return id, &pdpb.Command{Kind: pdpb.AddMember, Member: id, PeerURLs: peerURLs}, nil
}

// readdress lets a repeated request correct the peer URLs of a replacement that has not started.
func readdress(m pdpb.Member, peerURLs []string) (*pdpb.Command, error) {
	switch {
	case len(peerURLs) == 0 || slices.Equal(m.PeerURLs, peerURLs):
		return nil, nil
	case m.Started:
		return nil, deny("its replacement has started already, at %s", strings.Join(m.PeerURLs, ","))
	}
	return &pdpb.Command{Kind: pdpb.UpdateMember, Member: m.ID, PeerURLs: peerURLs}, nil
}

func checkReplaceable(l *layout, m *pdpb.Member, reports []pdpb.GroupReport) error {
	switch {
	case l.alive[m.ID] || slices.ContainsFunc(reports, func(r pdpb.GroupReport) bool { return r.Peer(m.ID).Copy }):
		return deny("it responds; stop it and wait a few seconds, or add the new member with braid --join and then use braid store remove")
	case !m.Started:
		return deny("it has never started; start it, or use braid store remove")
	case m.State == pdpb.MemberLearner:
		return deny("it is a learner; use braid store remove, and add another")
	}
	for g := range membership.Groups(l.dir) {
		if slices.Contains(g.Voters(), m.ID) && !g.QuorumOf(l.runs) {
			return deny("group %d has no quorum; start the other members that are down, or use braid recover if they are lost too", g.ID)
		}
	}
	return nil
}

// inheritDowntime counts a replacement that has not started as down since its predecessor was last seen. The regions
// then wait for it no longer than they would have waited for a repair.
func inheritDowntime(c *pdpb.Cluster, stores map[raftid.StoreID]*storeState) {
	for _, r := range membership.Replacements(c) {
		if m, _ := c.Member(r.New); !m.Started && stores[r.Old] != nil {
			stores[r.New] = &storeState{id: r.New, aliveAt: stores[r.Old].aliveAt}
		}
	}
}

// vacancies returns how many of a region's voters are missing, or are dead and leaving. The placement group is small
// and every request needs it, so its vacancies are kept for nobody.
func (l *layout) vacancies(g *pdpb.Descriptor, want int) int {
	if len(l.replacements) == 0 || g.ID == raftid.PDGroup {
		return 0
	}
	for _, store := range g.Voters() {
		if m := l.members[store]; m != nil && (!m.Leaving || l.alive[store]) {
			want--
		}
	}
	return want
}

func (l *layout) unstartedReplacements() (n int) {
	for id := range l.replacements {
		n += boolToInt(!l.members[id].Started && l.awaits(l.members[id]))
	}
	return n
}

// awaits reports whether vacancies are kept for a replacement that is not running.
func (l *layout) awaits(m *pdpb.Member) bool {
	s := l.scheduler
	lost := s != nil && s.storeByID[m.ID] != nil && s.storeByID[m.ID].lost
	return l.replacements[m.ID] && !lost && !m.Draining && !(m.CanVote() && l.alive[m.ID])
}
