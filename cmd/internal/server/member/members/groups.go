package members

import (
	"context"
	"errors"
	"slices"
	"sync"

	"go.uber.org/zap"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/server/admin"
	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

// admitTimeout leaves the step itself most of the call's time. The planner repeats a step that was not admitted.
const admitTimeout = callTimeout / 3

var errNotLeader = errors.New("the group is not led by this store")

func (s *Service) serveChange(_ raftid.StoreID, c pdpb.PeerChange, reply func(peercall.None, error)) {
	if s.cfg.AdmitChange == nil || c.Kind != pdpb.EnterJoint || s.cfg.LedGroup(c.Group) == nil {
		s.change(c, reply)
		return
	}
	s.cfg.Peers.Tasks.Go(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, admitTimeout)
		defer cancel()
		err := s.cfg.AdmitChange(ctx, c)
		if err != nil {
			reply(peercall.None{}, err)
			return
		}
		s.change(c, reply)
	})
}

func (s *Service) change(c pdpb.PeerChange, reply func(peercall.None, error)) {
	if g := s.cfg.LedGroup(c.Group); g == nil {
		reply(peercall.None{}, errNotLeader)
	} else {
		g.ChangePeers(c, func(err error) { reply(peercall.None{}, err) })
	}
}

func (s *Service) serveReports(_ raftid.StoreID, ids []raftid.GroupID, reply func([]pdpb.GroupReport, error)) {
	var led []Group
	for _, id := range ids {
		if g := s.cfg.LedGroup(id); g != nil {
			led = append(led, g)
		}
	}
	if len(led) == 0 {
		reply(nil, nil)
		return
	}
	var mu sync.Mutex
	var reports []pdpb.GroupReport
	pending := len(led)
	for _, g := range led {
		g.ReportPeers(func(r pdpb.GroupReport, leading bool) {
			if s.cfg.Annotate != nil {
				s.cfg.Annotate(&r)
			}
			mu.Lock()
			defer mu.Unlock()
			if leading {
				reports = append(reports, r)
			}
			if pending--; pending == 0 {
				reply(reports, nil)
			}
		})
	}
}

// poll returns a store's reports. A store that does not respond has none, which permits no step.
func (s *Service) poll(ctx context.Context, p placement.Poll) []pdpb.GroupReport {
	reports, err := reportPeersCall.Call(ctx, s.cfg.Peers, p.Store, p.Groups)
	if err != nil {
		s.logFailedPoll(p.Store, err)
		return nil
	}
	return reports
}

func (s *Service) logFailedPoll(store raftid.StoreID, err error) {
	s.cfg.Logger.Debug("failed to fetch replica progress", zap.Stringer("store", store), zap.Error(err))
}

// allReports returns the reports of every reachable leader.
func (s *Service) allReports(ctx context.Context, d *order.Directory) (all []pdpb.GroupReport) {
	groups := map[raftid.StoreID][]raftid.GroupID{}
	for g := range membership.Groups(d) {
		for _, p := range g.Peers {
			if s.cfg.Peers.Alive(p.Store) {
				groups[p.Store] = append(groups[p.Store], g.ID)
			}
		}
	}
	responses, failures := reportPeersCall.CallEach(ctx, s.cfg.Peers, groups)
	for store, err := range failures {
		s.logFailedPoll(store, err)
	}
	for _, reports := range responses {
		all = append(all, reports...)
	}
	return all
}

// RemoteLeaders asks who leads those of the regions that have no local replica. The router only guesses these.
// A region whose leader does not respond is left out.
func (s *Service) RemoteLeaders(ctx context.Context, regions []pdpb.Descriptor) map[raftid.GroupID]raftid.StoreID {
	var remote order.Directory
	for _, r := range regions {
		if _, local := r.PeerOn(s.cfg.Peers.Self); !local {
			remote.Regions = append(remote.Regions, r)
		}
	}
	leaders := map[raftid.GroupID]raftid.StoreID{}
	for _, r := range s.allReports(ctx, &remote) {
		leaders[r.Group] = r.Leader
	}
	return leaders
}

// Inspect returns the progress of all replicas in a directory and what their groups wait for. It needs no quorum.
func (s *Service) Inspect(ctx context.Context, d *order.Directory) admin.View {
	v := admin.View{Cluster: d.Cluster, Regions: d.Regions, Reports: s.allReports(ctx, d)}
	if d.Cluster == nil {
		return v
	}
	var memory placement.Memory
	memory.Observe(v.Reports)
	v.Waiting = placement.Plan(placement.View{Directory: d, Alive: s.cfg.Peers.Alive}, &memory, 0).Waits
	if !s.singleGroup() {
		v.Scheduler = s.askSchedulerOnce(ctx)
		noteRefusedCopies(v.Waiting, v.Scheduler)
	}
	return v
}

// askSchedulerOnce returns nil if the scheduler does not respond. It does not wait for an election.
func (s *Service) askSchedulerOnce(ctx context.Context) *adminpb.SchedulerStatusResponse {
	leader, _ := s.cfg.Oracle.Leader()
	if leader == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	status, err := schedulerStatusCall.Call(ctx, s.cfg.Peers, leader, &adminpb.SchedulerStatusRequest{})
	if err != nil {
		s.cfg.Logger.Debug("failed to fetch the scheduler's status", zap.Stringer("store", leader), zap.Error(err))
		return nil
	}
	return status
}

// noteRefusedCopies corrects the waits for stores without disk space, of which only the scheduler knows.
func noteRefusedCopies(waits []placement.Wait, status *adminpb.SchedulerStatusResponse) {
	for i, w := range waits {
		switch {
		case w.Reason != placement.WaitCopying && w.Reason != placement.WaitQueued:
		case status == nil: // as for a moment after each change of the placement group's leader
			waits[i].Reason += ", unless it lacks disk space, which is not known at the moment"
		case slices.ContainsFunc(status.Stores, func(st *adminpb.StoreLoad) bool { return st.Id == uint64(w.Store) && st.RefusesCopies }):
			waits[i].Reason = placement.WaitNoSpace
		}
	}
}
