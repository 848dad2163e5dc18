package node

import (
	"context"
	"strings"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/diskspace"
	"braid/cmd/internal/doctor/doctorpb"
	"braid/cmd/internal/health"
	"braid/cmd/internal/survey"
	"braid/cmd/internal/version"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/router/budget"
)

// schedulerPatience bounds a report's wait for a scheduler that is starting.
const schedulerPatience = 100 * time.Millisecond

// faultKinds leaves out lost quorums and leaders, which the doctor judges from all nodes' reports together.
var faultKinds = map[health.Kind]doctorpb.ReplicaFault_Kind{
	health.Stalled:    doctorpb.ReplicaFault_STALLED,
	health.Corrupt:    doctorpb.ReplicaFault_CORRUPT,
	health.CatchingUp: doctorpb.ReplicaFault_CATCHING_UP,
	health.Rebuilding: doctorpb.ReplicaFault_REBUILDING,
}

func (n *Node) startSurvey() {
	n.survey = survey.Start(survey.Config{
		Peers: n.peers, ClusterID: n.cluster, Node: surveyedNode{n}, Network: n.net, Raft: n.raft, Host: n.host,
		Sizer: n.engine, Watches: n.watches,
	})
}

// surveyedNode implements survey.Node.
type surveyedNode struct{ n *Node }

func (s surveyedNode) Layout() (*pdpb.Cluster, *order.Directory) {
	table := *s.n.table()
	table.PD = *s.n.oracle.PDGroup()
	return &table, s.n.oracle.Directory()
}

func (s surveyedNode) Counters() survey.Counters {
	n := s.n
	wal, leases := n.wal.Stats(), n.leases.Stats()
	return survey.Counters{
		Syncs: wal.Syncs, SyncTime: wal.SyncTime, LeasesGranted: leases.Granted, LeasesExpired: leases.Expired,
		CompactRevision: int64(n.oracle.Mark().Floor), PDApplied: n.oracle.AppliedIndex(), WriteStalled: n.engine.Stalled(),
		MemoryRefusals: s.memory().Refused,
	}
}

func (s surveyedNode) Auth() (bool, pdpb.Fence) { return s.n.users.Enabled() }

func (s surveyedNode) memory() budget.Stats {
	if !s.n.serving.Load() {
		return budget.Stats{}
	}
	return s.n.gateway.ResponseMemory()
}

func (s surveyedNode) Gauges(ctx context.Context) *doctorpb.NodeReport {
	n := s.n
	leases, memory, space := n.leases.Stats(), s.memory(), n.space.Status()
	_, wait := n.disk.Longest()
	compaction, err := n.cfg.AutoCompaction()
	r := &doctorpb.NodeReport{
		Version: version.Get().Version, Zone: n.cfg.Zone, Serving: n.serving.Load(), Revision: int64(n.current()),
		Leases: uint64(leases.Leases), LeasesOverdue: uint64(leases.Overdue),
		Memory: &doctorpb.Memory{Budget: uint64(memory.Capacity), Waiting: uint64(memory.Waiting)},
		Disk: &doctorpb.Disk{
			Path: strings.ToValidUTF8(n.cfg.DataDir, "?"), WaitSeconds: wait.Seconds(), Stalled: n.disk.Err() != nil,
			Capacity: uint64(space.Capacity), Available: uint64(space.Available), Headroom: uint64(space.Headroom), Filling: space.Level != diskspace.OK,
		},
		Storage: &doctorpb.Storage{
			LogicalBytes: uint64(max(n.engine.LogicalBytes(), 0)), QuotaBytes: uint64(max(n.cfg.QuotaBytes, 0)), LiveKeys: n.engine.LiveKeys(),
			AutoCompaction: err == nil && compaction.Enabled(),
		},
	}
	for _, p := range n.health.Report().Problems {
		if kind, ok := faultKinds[p.Kind]; ok && (p.Store == 0 || p.Store == n.self) {
			r.Faults = append(r.Faults, &doctorpb.ReplicaFault{Group: uint64(p.Region), Kind: kind, Detail: strings.ToValidUTF8(p.Detail, "?")})
		}
	}
	for _, a := range n.users.Alarms() {
		r.Alarms = append(r.Alarms, &doctorpb.Alarm{Member: a.MemberID, Type: a.Alarm.String()})
	}
	if leader, _ := n.oracle.Leader(); leader == n.self && n.oracle.MultiGroup() {
		ctx, cancel := context.WithTimeout(ctx, schedulerPatience)
		defer cancel()
		if r.Scheduler, err = n.membership.SchedulerStatus(ctx); err != nil {
			n.log.Debug("failed to add the scheduler's status to a report", zap.Error(err))
		}
	}
	return r
}
