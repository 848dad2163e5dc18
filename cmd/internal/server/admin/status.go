package admin

import (
	"cmp"
	"slices"

	"braid/cmd/internal/rpc/adminpb"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

// States of a store that is being drained.
const (
	StateDraining = "draining"
	StateDrained  = "drained"
)

// waitsMax bounds the waits in a response: one dead store can block every region.
const waitsMax = 100

// View is what a node knows about the placement of replicas.
type View struct {
	Cluster *pdpb.Cluster      // nil at cluster version 1
	Regions []pdpb.Descriptor  // from the same directory
	Reports []pdpb.GroupReport // from the leaders that could be reached
	Waiting []placement.Wait
	// Scheduler is nil if there is none, or it did not respond.
	Scheduler *adminpb.SchedulerStatusResponse
}

// Status summarizes the view by store.
func (v *View) Status(pd *adminpb.PDStatusResponse) *adminpb.ClusterStatusResponse {
	resp := &adminpb.ClusterStatusResponse{ClusterVersion: uint32(pdpb.LevelStatic), SingleGroup: pd.Mode == pdpb.SingleGroup.String()}
	stores := map[raftid.StoreID]*adminpb.StoreStatus{}
	for _, s := range pd.Stores {
		st := &adminpb.StoreStatus{Id: s.Id, Name: s.Name, Alive: s.Alive, PdRole: v.pdRole(pd, s)}
		stores[raftid.StoreID(s.Id)] = st
		resp.Stores = append(resp.Stores, st)
	}
	reports := map[raftid.GroupID]pdpb.GroupReport{}
	for _, r := range v.Reports {
		reports[r.Group] = r
	}
	groups := map[raftid.GroupID]*pdpb.Descriptor{}
	for i := range v.Regions {
		r := &v.Regions[i]
		groups[r.ID] = r
		for _, p := range r.Peers {
			st := stores[p.Store]
			if st == nil { // removed since the view was taken
				continue
			}
			st.Replicas++
			if p.Role == pdpb.Learner {
				st.Learners++
			}
			if reports[r.ID].Leader == p.Store {
				st.Leaders++
			}
		}
	}
	for _, st := range resp.Stores {
		st.State = v.state(st)
	}
	if c := v.Cluster; c != nil {
		resp.ClusterVersion, resp.RegionReplicas, resp.TableVersion = uint32(c.Level), uint32(c.Replicas), c.Version
		resp.VoterCounts = v.voterCounts()
		for _, id := range c.Removed {
			resp.RemovedStores = append(resp.RemovedStores, uint64(id))
		}
		groups[c.PD.ID] = &c.PD
		for _, m := range c.Merges {
			resp.Merges = append(resp.Merges, mergeStatus(m, groups[m.Left], groups[m.Right]))
		}
		for _, m := range c.Moves {
			if g := groups[m.Group]; g != nil {
				resp.Moves = append(resp.Moves, moveStatus(m, g, reports[m.Group]))
			}
		}
	}
	for _, w := range v.Waiting[:min(len(v.Waiting), waitsMax)] {
		resp.Waits = append(resp.Waits, &adminpb.Wait{Group: uint64(w.Group), Store: uint64(w.Store), Reason: w.Reason})
	}
	resp.WaitCounts, resp.Progress = countWaits(v.Waiting), v.Scheduler.GetProgress()
	for _, load := range v.Scheduler.GetStores() {
		if st := stores[raftid.StoreID(load.Id)]; st != nil {
			st.Incoming, st.RegionBytes = load.Incoming, load.Bytes
		}
	}
	return resp
}

func countWaits(waits []placement.Wait) (counts []*adminpb.WaitCount) {
	byCause := map[placement.Wait]*adminpb.WaitCount{}
	for _, w := range waits {
		w.Group = 0
		if byCause[w] == nil {
			byCause[w] = &adminpb.WaitCount{Store: uint64(w.Store), Reason: w.Reason}
			counts = append(counts, byCause[w])
		}
		byCause[w].Groups++
	}
	slices.SortStableFunc(counts, func(a, b *adminpb.WaitCount) int { return cmp.Compare(b.Groups, a.Groups) })
	return counts
}

func (v *View) voterCounts() *adminpb.VoterCounts {
	d := &order.Directory{Mode: pdpb.SingleGroup, Cluster: v.Cluster}
	if v.Cluster.MultiGroup() {
		d.Mode = pdpb.MultiGroup
	}
	want, pd := membership.VotersWanted(d, raftid.FirstRegion), &v.Cluster.PD
	counts := &adminpb.VoterCounts{
		PerRegion: uint32(want), Regions: uint64(len(v.Regions)), PdResizing: !membership.HasVoters(pd, membership.VotersWanted(d, pd.ID)),
	}
	for i := range v.Regions {
		if !membership.HasVoters(&v.Regions[i], want) {
			counts.RegionsResizing++
		}
	}
	return counts
}

func (v *View) pdRole(pd *adminpb.PDStatusResponse, s *adminpb.Store) string {
	switch {
	case s.Id == pd.LeaderStore:
		return "leader"
	case v.Cluster != nil:
		if p, ok := v.Cluster.PD.PeerOn(raftid.StoreID(s.Id)); ok {
			return p.Role.String()
		}
	case s.PdVoter:
		return pdpb.Voter.String()
	}
	return ""
}

func (v *View) state(st *adminpb.StoreStatus) string {
	if v.Cluster == nil {
		return pdpb.MemberVoter.String()
	}
	m, _ := v.Cluster.Member(raftid.StoreID(st.Id))
	switch {
	case m.Leaving:
	case m.Draining && st.Replicas == 0 && !v.pdReplicaLeaves(m.ID):
		return StateDrained
	case !m.Draining && !m.Started:
		return "unstarted"
	case !m.Draining && slices.Contains(v.Scheduler.GetPromotedStores(), st.Id):
		return pdpb.MemberVoter.String()
	}
	return m.Status()
}

// pdReplicaLeaves reports whether a draining store still has to give up a replica of the placement
// group. That group may have more voters than a region, so that no other member can take it.
func (v *View) pdReplicaLeaves(store raftid.StoreID) bool {
	pd := &v.Cluster.PD
	p, ok := pd.PeerOn(store)
	return ok && (p.Role != pdpb.Voter || slices.ContainsFunc(v.Cluster.Members, func(m pdpb.Member) bool {
		return m.CanVote() && !m.Draining && !pd.HasRole(m.ID, pdpb.Voter)
	}))
}

func moveStatus(m pdpb.Move, g *pdpb.Descriptor, report pdpb.GroupReport) *adminpb.MoveStatus {
	progress := report.Peer(m.To)
	st := &adminpb.MoveStatus{Region: uint64(m.Group), FromStore: uint64(m.From), ToStore: uint64(m.To), SnapshotBytes: progress.SnapshotBytes, Lag: progress.Lag}
	switch target, added := g.PeerOn(m.To); {
	case !added:
		st.Phase = "adding a learner"
	case target.Role == pdpb.Voter:
		st.Phase = "removing the old replica"
	case target.Role == pdpb.Incoming || progress.Copy:
		st.Phase = "switching voters"
	case progress.SnapshotBytes > 0:
		st.Phase = "sending a snapshot"
	default:
		st.Phase = "catching up"
	}
	return st
}

func mergeStatus(m pdpb.Merge, left, right *pdpb.Descriptor) *adminpb.MergeStatus {
	st := &adminpb.MergeStatus{Left: uint64(m.Left), Right: uint64(m.Right), Aborts: uint32(m.Aborts)}
	switch {
	case m.Attempt != 0:
		st.Phase = "freezing and flushing"
	case left.Colocated(right):
		st.Phase = "checking replicas"
	default:
		st.Phase = "moving replicas"
	}
	return st
}
