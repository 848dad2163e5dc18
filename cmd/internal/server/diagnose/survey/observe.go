package survey

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/gateway"
	"braid/internal/raftid"
	"braid/raftstore"
	"braid/region/host"
	"braid/watchsvc"
)

const (
	backlogsMax    = 32
	sampleInterval = 100 * time.Millisecond
	// sizingTime bounds the time that a report spends measuring regions. The others keep their last size.
	sizingTime = 100 * time.Millisecond
)

// observation's result is set when done is closed.
type observation struct {
	done   chan struct{}
	report *doctorpb.NodeReport
	err    error
}

// report joins the running observation, or starts one.
func (s *Service) report(ctx context.Context, _ *doctorpb.ExamineRequest) (*doctorpb.NodeReport, error) {
	s.mu.Lock()
	o := s.running
	if o == nil {
		o = &observation{done: make(chan struct{})}
		s.running = o
		s.cfg.Peers.Tasks.Go(func(ctx context.Context) {
			o.report, o.err = s.observe(ctx)
			s.mu.Lock()
			s.running = nil
			s.mu.Unlock()
			close(o.done)
		})
	}
	s.mu.Unlock()
	select {
	case <-o.done:
		return o.report, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// observe compares the node's state at two moments. That gives rates, and tells what is stuck from what is in flight.
func (s *Service) observe(ctx context.Context) (*doctorpb.NodeReport, error) {
	before, replicas, backlogs := reading{time.Now(), s.counters()}, s.replicas(), s.cfg.Watches.Backlogs()
	var rivals []*doctorpb.Rival
	var values map[string]float64
	var valuesErr error
	var background sync.WaitGroup
	defer background.Wait()
	background.Go(func() { rivals = s.cfg.Rivals(ctx) })
	background.Go(func() { values, valuesErr = s.cfg.Registry.values(Observation) })
	var keys keyCounter
	stop := s.cfg.Host.TapKeys(keys.sample)
	defer stop()
	seen := samples{direct: map[raftid.StoreID]bool{}}
	for len(seen.queues) == 0 || time.Since(before.at) < Observation {
		if err := task.Sleep(ctx, min(sampleInterval, Observation-time.Since(before.at))); err != nil {
			return nil, err
		}
		seen.add(s.cfg.Overload(), s.cfg.Peers.Members(), s.cfg.Network.Direct)
	}
	stop()
	after, current := reading{time.Now(), s.counters()}, s.replicas()
	recent, compacted := s.recorder.recent()

	r := s.gauges(ctx)
	if enabled, fence := s.cfg.Users.Enabled(); enabled {
		r.AuthFence = uint64(fence)
	}
	r.Observed, r.Recent = after.since(before), after.since(recent)
	r.Storage.WriteStalled = before.WriteStalled && after.WriteStalled
	if r.Storage.CompactRevision = after.CompactRevision; after.CompactRevision == compacted.CompactRevision {
		r.Storage.CompactAgeSeconds = after.at.Sub(compacted.at).Seconds()
	}
	r.HotKeys, r.Overload = keys.busiest(r.Observed.Seconds), seen.overload()
	r.Watchers, r.WatchBacklogs = uint64(s.cfg.Watches.Stats().Watchers), lastingBacklogs(backlogs, s.cfg.Watches.Backlogs())
	if r.Disk.WaitSeconds < sizingTime.Seconds() { // measuring reads the disk
		s.sizes.refresh(s.cfg.Host.All(), s.cfg.Engine)
	}
	for id, now := range current {
		was, known := replicas[id]
		if now.Leaderless = now.Leaderless && was.GetLeaderless(); known {
			now.Before = was.Positions
		}
		if !now.Leaderless { // otherwise its traffic is retries that fail
			now.Load = float32(float64(now.traffic-min(was.traffic, now.traffic)) / r.Observed.Seconds)
		}
		now.Bytes = s.sizes.byRegion[id].bytes
		r.Replicas = append(r.Replicas, now.Replica)
	}
	slices.SortFunc(r.Replicas, func(a, b *doctorpb.Replica) int { return cmp.Compare(a.Group, b.Group) })
	r.DownSince = map[uint64]int64{}
	paths := s.cfg.Network.Paths()
	for _, m := range s.cfg.Peers.Table().Members {
		if paths[m.ID].Blocked {
			r.BlockedTo = append(r.BlockedTo, uint64(m.ID))
		}
		if s.cfg.Network.LosesLargePackets(m.ID) {
			r.LargePacketsLost = append(r.LargePacketsLost, uint64(m.ID))
		}
		if since := s.cfg.Network.DownSince(m.ID); !since.IsZero() {
			r.DownSince[uint64(m.ID)] = since.UnixMilli()
		}
		// A detour keeps the cluster serving, but the operator should still repair the link.
		if s.cfg.Network.Alive(m.ID) && seen.direct[m.ID] {
			r.Reachable = append(r.Reachable, uint64(m.ID))
		}
	}
	background.Wait()
	r.Rivals, r.Values = rivals, values
	if valuesErr != nil {
		r.ValuesError = strings.ToValidUTF8("failed to read the node's metrics: "+valuesErr.Error(), "?")
	}
	return r, nil
}

// samples holds what changes too quickly on a busy node to be judged from one moment.
type samples struct {
	queues []gateway.Overload
	direct map[raftid.StoreID]bool // the link worked at some time: a late probe is not a partition
}

func (s *samples) add(queue gateway.Overload, members []raftid.StoreID, direct func(raftid.StoreID) bool) {
	s.queues = append(s.queues, queue)
	for _, id := range members {
		s.direct[id] = s.direct[id] || direct(id)
	}
}

// overload returns the sample at the upper quartile of the waits. A short burst then does not count, but a queue that
// fills and drains in waves does. There must be a sample.
func (s *samples) overload() *doctorpb.Overload {
	refused := s.queues[len(s.queues)-1].Refused - s.queues[0].Refused
	slices.SortFunc(s.queues, func(a, b gateway.Overload) int { return cmp.Compare(a.Wait, b.Wait) })
	q := s.queues[len(s.queues)*3/4]
	return &doctorpb.Overload{Waiting: uint64(q.Waiting), Prefix: []byte(q.Prefix), WaitSeconds: q.Wait.Seconds(), Refused: refused}
}

type replicaState struct {
	*doctorpb.Replica
	traffic uint64
}

// replicas describes the groups that run.
func (s *Service) replicas() map[raftid.GroupID]replicaState {
	states := map[raftid.GroupID]replicaState{}
	add := func(g *raftstore.GroupStatus, ordered, applied, traffic uint64) {
		p := &doctorpb.Positions{Committed: max(g.Committed, ordered), Ordered: ordered, Applied: applied}
		states[g.ID] = replicaState{&doctorpb.Replica{Group: uint64(g.ID), Term: g.Term, Leading: g.Leading, Leaderless: g.Leader == 0, Positions: p}, traffic}
	}
	if g, ok := s.cfg.Raft.Status(raftid.PDGroup); ok { // its entries wait for no order
		add(&g, g.Committed, min(s.cfg.Oracle.AppliedIndex(), g.Committed), 0)
	}
	for r := range s.cfg.Store.ReplicaStatuses() {
		if r.Running {
			add(&r.Group, r.Ordered(), r.Applied(), r.Requests)
		}
	}
	return states
}

func lastingBacklogs(before, after map[*watchsvc.Stream]watchsvc.Backlog) (list []*doctorpb.WatchBacklog) {
	for stream, b := range after {
		if was, ok := before[stream]; ok {
			list = append(list, &doctorpb.WatchBacklog{
				Client: b.Client, Watchers: uint64(b.Watchers), Seconds: b.Age.Seconds(),
				StartKey: truncate(b.Span.Start), EndKey: truncate(b.Span.End), Revisions: b.Revisions, RevisionsBefore: was.Revisions,
			})
		}
	}
	slices.SortFunc(list, func(a, b *doctorpb.WatchBacklog) int { return cmp.Compare(b.Revisions, a.Revisions) })
	return list[:min(len(list), backlogsMax)]
}

// sizeCache holds the sizes of the regions that the node leads.
type sizeCache struct{ byRegion map[raftid.GroupID]size }

type size struct {
	bytes uint64
	at    time.Time
}

// refresh measures regions for up to sizingTime, the stalest first.
func (c *sizeCache) refresh(replicas []*host.Replica, sizer host.Sizer) {
	old := c.byRegion
	replicas = slices.DeleteFunc(replicas, func(r *host.Replica) bool { return !r.Leading() })
	slices.SortFunc(replicas, func(a, b *host.Replica) int { return old[a.ID()].at.Compare(old[b.ID()].at) })
	c.byRegion = make(map[raftid.GroupID]size, len(replicas))
	began := time.Now()
	for _, r := range replicas {
		c.byRegion[r.ID()] = old[r.ID()]
		if time.Since(began) > sizingTime {
			continue
		}
		// An unreadable table must not fail the report that is to show it.
		if n, err := sizer.SpanBytes(r.Descriptor().Span); err == nil {
			c.byRegion[r.ID()] = size{n, began}
		}
	}
}
