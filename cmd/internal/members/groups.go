package members

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/raftstore/transport"
)

// callTimeout bounds a request to a group's leader, which may wait an election timeout for a silent replica.
const callTimeout = 3 * time.Second

var errNotLeader = errors.New("the group is not led by this store")

// ServeChange handles rpcid.ChangePeers. It does not block.
func (s *Service) ServeChange(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
	d := pdpb.NewDec(payload)
	c := d.PeerChange()
	if err := d.Done(); err != nil {
		reply(nil, err)
	} else if g := s.cfg.LedGroup(c.Group); g == nil {
		reply(nil, errNotLeader)
	} else {
		g.ChangePeers(c, func(err error) { reply(nil, err) })
	}
}

// ServeReports handles rpcid.ReportPeers. It does not block.
func (s *Service) ServeReports(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
	d := pdpb.NewDec(payload)
	ids := d.ReportRequest()
	if err := d.Done(); err != nil {
		reply(nil, err)
		return
	}
	var led []Group
	for _, id := range ids {
		if g := s.cfg.LedGroup(id); g != nil {
			led = append(led, g)
		}
	}
	if len(led) == 0 {
		reply(pdpb.AppendGroupReports(nil, nil), nil)
		return
	}
	var mu sync.Mutex
	var reports []pdpb.GroupReport
	pending := len(led)
	for _, g := range led {
		g.ReportPeers(func(r pdpb.GroupReport, leading bool) {
			mu.Lock()
			defer mu.Unlock()
			if leading {
				reports = append(reports, r)
			}
			if pending--; pending == 0 {
				reply(pdpb.AppendGroupReports(nil, reports), nil)
			}
		})
	}
}

type handler func(ctx context.Context, from raftid.StoreID, payload []byte, reply func([]byte, error))

// call sends a request to a store; local is the method's handler, for this store.
func (s *Service) call(ctx context.Context, to raftid.StoreID, m transport.Method, local handler, payload []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if to != s.cfg.Self {
		return s.cfg.Network.Call(ctx, to, m, payload)
	}
	var data []byte
	done := make(chan error, 1)
	local(ctx, to, payload, func(b []byte, err error) { data = b; done <- err })
	select {
	case err := <-done:
		return data, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// poll returns a store's reports. A store that does not respond has none, which permits no step.
func (s *Service) poll(ctx context.Context, p placement.Poll) []pdpb.GroupReport {
	data, err := s.call(ctx, p.Store, rpcid.ReportPeers, s.ServeReports, pdpb.AppendReportRequest(nil, p.Groups))
	if err == nil {
		d := pdpb.NewDec(data)
		reports := d.GroupReports()
		if err = d.Done(); err == nil {
			return reports
		}
	}
	s.cfg.Logger.Debug("failed to fetch replica progress", zap.Stringer("store", p.Store), zap.Error(err))
	return nil
}

// allReports returns the reports of every reachable leader.
func (s *Service) allReports(ctx context.Context, d *order.Directory) (all []pdpb.GroupReport) {
	groups := map[raftid.StoreID][]raftid.GroupID{}
	for g := range membership.Groups(d) {
		for _, p := range g.Peers {
			groups[p.Store] = append(groups[p.Store], g.ID)
		}
	}
	results := make(chan []pdpb.GroupReport)
	pending := 0
	for store, ids := range groups {
		if s.cfg.Network.Alive(store) {
			pending++
			go func() { results <- s.poll(ctx, placement.Poll{Store: store, Groups: ids}) }()
		}
	}
	for range pending {
		all = append(all, <-results...)
	}
	return all
}

// RemoteLeaders asks who leads those of the regions that have no local replica. The router only guesses these.
// A region whose leader does not respond is left out.
func (s *Service) RemoteLeaders(ctx context.Context, regions []pdpb.Descriptor) map[raftid.GroupID]raftid.StoreID {
	var remote order.Directory
	for _, r := range regions {
		if _, local := r.PeerOn(s.cfg.Self); !local {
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
func (s *Service) Inspect(ctx context.Context, d *order.Directory) ([]pdpb.GroupReport, []placement.Wait) {
	reports := s.allReports(ctx, d)
	if d.Cluster == nil {
		return reports, nil
	}
	var memory placement.Memory
	memory.Observe(reports)
	return reports, placement.Plan(placement.View{Directory: d, Alive: s.cfg.Network.Alive}, &memory, 0).Waits
}
