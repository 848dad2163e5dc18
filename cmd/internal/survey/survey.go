// Package survey collects what the doctor and the status page show.
//
// A node does the work on request: it observes itself for a moment and asks its peers to do the same. Concurrent
// requests share one observation. In the background, it only reads counters once per Period.
package survey

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/admin/adminpb"
	"braid/cmd/internal/doctor/doctorpb"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/raftstore/transport"
	"braid/region/host"
	"braid/watchsvc"
)

const (
	// Observation is how long a node observes itself. It outlasts an election.
	Observation = 2 * time.Second
	// responseTimeout is how much longer a node may take to respond.
	responseTimeout = 3 * time.Second
	// servingMax bounds the peers' requests in progress.
	servingMax = 64
)

// Node is the local node. Its methods must not wait for a quorum or a stalled disk.
type Node interface {
	// Layout returns the member table, and the directory or nil.
	Layout() (*pdpb.Cluster, *order.Directory)
	Counters() Counters
	// Auth reports whether the node's copy of the settings enables authentication, and the version of that copy.
	Auth() (enabled bool, fence pdpb.Fence)
	// Gauges returns the parts of a report that need no observation, Disk and Storage among them.
	Gauges(context.Context) *doctorpb.NodeReport
}

// Config is what a Service needs from its node.
type Config struct {
	Self      raftid.StoreID
	ClusterID uint64
	Node      Node
	Network   *transport.Transport
	Raft      *raftstore.Store
	Host      *host.Host
	Sizer     host.Sizer
	Watches   *watchsvc.Hub
	// Go runs a function in the background. The node waits for it when it stops.
	Go func(func())
}

// Service is safe for concurrent use.
type Service struct {
	doctorpb.UnimplementedDoctorServer
	cfg      Config
	ctx      context.Context
	serving  chan struct{} // semaphore
	recorder recorder
	sizes    sizeCache // owned by the running observation

	mu      sync.Mutex
	running *observation
}

// Start registers the handlers for peers and records load until ctx ends.
func Start(ctx context.Context, cfg Config) *Service {
	s := &Service{cfg: cfg, ctx: ctx, serving: make(chan struct{}, servingMax)}
	s.handle(rpcid.NodeReport, func(ctx context.Context, _ []byte) (proto.Message, error) { return s.report(ctx) })
	s.handle(rpcid.LoadHistory, func(_ context.Context, payload []byte) (proto.Message, error) {
		var req doctorpb.HistoryRequest
		if err := proto.Unmarshal(payload, &req); err != nil {
			return nil, err
		}
		return s.recorder.history(&req)
	})
	s.recorder.add(time.Now(), cfg.Node.Counters(), nil)
	cfg.Go(s.record)
	return s
}

func (s *Service) handle(m transport.Method, serve func(context.Context, []byte) (proto.Message, error)) {
	s.cfg.Network.HandleCall(m, func(ctx context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		select {
		case s.serving <- struct{}{}:
		default:
			reply(nil, errors.New("too many diagnostic requests"))
			return
		}
		payload = bytes.Clone(payload)
		s.cfg.Go(func() {
			defer func() { <-s.serving }()
			if resp, err := serve(ctx, payload); err != nil {
				reply(nil, err)
			} else {
				reply(proto.Marshal(resp))
			}
		})
	})
}

func (s *Service) call(ctx context.Context, to raftid.StoreID, m transport.Method, req, resp proto.Message) error {
	data, err := proto.Marshal(req)
	if err == nil {
		data, err = s.cfg.Network.Call(ctx, to, m, data)
	}
	if err != nil {
		return err
	}
	return proto.Unmarshal(data, resp)
}

// eachMember calls f concurrently for the members that may be asked: below level 2, only this one (V1).
func (s *Service) eachMember(f func(raftid.StoreID)) {
	table, _ := s.cfg.Node.Layout()
	var wg sync.WaitGroup
	for _, m := range table.Members {
		if m.ID == s.cfg.Self || table.Level >= pdpb.LevelMembership {
			wg.Go(func() { f(m.ID) })
		}
	}
	wg.Wait()
}

// Examine implements doctorpb.DoctorServer. A member that fails to report has an error in its place.
func (s *Service) Examine(ctx context.Context, req *doctorpb.ExamineRequest) (*doctorpb.Survey, error) {
	enabled, fence := s.cfg.Node.Auth() // first, because the node may catch up during the observation
	var mu sync.Mutex
	reports, failures := map[uint64]*doctorpb.NodeReport{}, map[uint64]string{}
	s.eachMember(func(id raftid.StoreID) {
		ctx, cancel := context.WithTimeout(ctx, Observation+responseTimeout)
		defer cancel()
		report := &doctorpb.NodeReport{}
		err := s.call(ctx, id, rpcid.NodeReport, req, report)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			failures[uint64(id)] = strings.ToValidUTF8(fmt.Sprintf("peer request: %v", err), "?")
		} else {
			reports[uint64(id)] = report
		}
	})
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if len(reports) == 0 { // every member would seem to be down
		return nil, fmt.Errorf("failed to examine any node: %s", failures[uint64(s.cfg.Self)])
	}
	if missedAuthEnable(enabled, fence, reports) {
		return nil, errors.New("authentication is enabled, but this node's copy of the users is outdated; try again, or ask another member")
	}
	survey := s.layout() // now, so that it is as new as the reports
	for _, m := range survey.Members {
		m.Report, m.Error = reports[m.Id], failures[m.Id]
	}
	return survey, nil
}

// missedAuthEnable reports whether the local settings admit everybody while newer ones enable authentication.
func missedAuthEnable(enabled bool, fence pdpb.Fence, reports map[uint64]*doctorpb.NodeReport) bool {
	for _, r := range reports {
		if !enabled && pdpb.Fence(r.AuthFence) > fence {
			return true
		}
	}
	return false
}

func (s *Service) layout() *doctorpb.Survey {
	table, dir := s.cfg.Node.Layout()
	if dir == nil {
		dir = &order.Directory{}
	}
	survey := &doctorpb.Survey{ClusterId: s.cfg.ClusterID, DirectoryVersion: dir.Version, SingleGroup: dir.Mode == pdpb.SingleGroup}
	if !survey.SingleGroup {
		survey.Pd = group(&table.PD)
	}
	for i := range dir.Regions {
		survey.Regions = append(survey.Regions, group(&dir.Regions[i]))
	}
	for _, m := range table.Members {
		// At level 1, only the directory has the members' client URLs.
		if i := slices.IndexFunc(dir.Stores, func(s pdpb.Store) bool { return s.ID == m.ID }); i >= 0 {
			m.Store = dir.Stores[i]
		}
		state := m.Status()
		if len(m.ClientURLs) == 0 {
			state = "unstarted"
		}
		survey.Members = append(survey.Members, &doctorpb.Member{Id: uint64(m.ID), Name: m.Name, State: state, ClientUrls: m.ClientURLs})
	}
	return survey
}

func group(d *pdpb.Descriptor) *doctorpb.Group {
	g := &doctorpb.Group{Id: uint64(d.ID), StartKey: d.Span.Start, EndKey: d.Span.End}
	for _, p := range d.Peers {
		g.Peers = append(g.Peers, &adminpb.Peer{Store: uint64(p.Store), Role: adminpb.Peer_Role(p.Role)})
	}
	return g
}

// History returns the past load of each member that responds.
func (s *Service) History(ctx context.Context, req *doctorpb.HistoryRequest) (histories []*doctorpb.History) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	var mu sync.Mutex
	s.eachMember(func(id raftid.StoreID) {
		if h := (&doctorpb.History{}); s.cfg.Network.Alive(id) && s.call(ctx, id, rpcid.LoadHistory, req, h) == nil {
			mu.Lock()
			defer mu.Unlock()
			histories = append(histories, h)
		}
	})
	return histories
}
