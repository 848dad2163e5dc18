package survey

import (
	"context"
	"strings"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/base/resources"
	"braid/cmd/internal/base/version"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/health"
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

func (s *Service) counters() Counters {
	c := &s.cfg
	wal, leases := c.WAL.Stats(), c.Leases.Stats()
	return Counters{
		Syncs: wal.Syncs, SyncTime: wal.SyncTime, LeasesGranted: leases.Granted, LeasesExpired: leases.Expired,
		CompactRevision: int64(c.Oracle.Mark().Floor), WriteStalled: c.Engine.Stalled(),
		MemoryRefusals: c.Memory().Refused, CPU: c.CPUUsed(),
	}
}

// gauges returns the parts of a report that need no observation. It waits for no quorum or stalled disk.
func (s *Service) gauges(ctx context.Context) *doctorpb.NodeReport {
	c := &s.cfg
	leases, memory, space := c.Leases.Stats(), c.Memory(), c.Space.Status()
	_, wait := c.Stalls.Longest()
	compaction, err := c.Flags.AutoCompaction()
	r := &doctorpb.NodeReport{
		Version: version.Get().Version, Zone: c.Flags.Zone, Serving: c.Serving(), Revision: int64(c.Revision()),
		Leases: uint64(leases.Leases), LeasesOverdue: uint64(leases.Overdue), Cpus: c.CPUs(), Standby: c.Standby(),
		AdvertisedPeerUrls: types.URLs(c.Flags.InitialAdvertisePeerURLs).StringSlice(), PageUrl: pageURL(c.Flags), SharedSettings: c.Flags.SharedSettings(),
		IgnoredLimits: c.Limits.Ignored(), FullPrefixes: c.Limits.Full(), Tenants: c.Limits.MostTroubled(),
		Memory: &doctorpb.Memory{
			Budget: uint64(memory.Capacity), Waiting: uint64(memory.Waiting), Resident: uint64(resources.ResidentBytes()), NodeBudget: uint64(c.MemoryBudget),
		},
		Disk: &doctorpb.Disk{
			Path: strings.ToValidUTF8(c.Flags.DataDir, "?"), WaitSeconds: wait.Seconds(), Stalled: c.Stalls.Err() != nil,
			Capacity: uint64(space.Capacity), Available: uint64(space.Available), Headroom: uint64(space.Headroom), Filling: space.Level != diskspace.OK,
			LacksInodes: space.LacksInodes,
		},
		Storage: &doctorpb.Storage{
			LogicalBytes: uint64(max(c.Engine.LogicalBytes(), 0)), QuotaBytes: uint64(max(c.Flags.QuotaBytes, 0)), LiveKeys: c.Engine.LiveKeys(),
			AutoCompaction: err == nil && compaction.Enabled(), RetentionWarning: compaction.Warning, PhysicalBytes: new(uint64(space.Physical)),
		},
	}
	if err := c.Stalls.Gone(); err != nil {
		r.Disk.Gone = strings.ToValidUTF8(err.Error(), "?")
	}
	for _, p := range c.Health.Report().Problems {
		if kind, ok := faultKinds[p.Kind]; ok && (p.Store == 0 || p.Store == c.Peers.Self) {
			r.Faults = append(r.Faults, &doctorpb.ReplicaFault{Group: uint64(p.Region), Kind: kind, Detail: strings.ToValidUTF8(p.Detail, "?")})
		}
	}
	for _, d := range c.Differences() {
		r.Faults = append(r.Faults, &doctorpb.ReplicaFault{Group: uint64(d.Region), Kind: doctorpb.ReplicaFault_DIFFERS, Detail: d.Evidence})
	}
	if records, last := c.Audit.Dropped(); records > 0 {
		r.AuditLoss = &doctorpb.AuditLoss{Records: records, AgeSeconds: time.Since(last).Seconds()}
	}
	reportCertificates(r, c.Certificates)
	for _, a := range c.Users.Alarms() {
		r.Alarms = append(r.Alarms, &doctorpb.Alarm{Member: a.MemberID, Type: a.Alarm.String()})
	}
	if leader, _ := c.Oracle.Leader(); leader == c.Peers.Self && c.Oracle.MultiGroup() {
		ctx, cancel := context.WithTimeout(ctx, schedulerPatience)
		defer cancel()
		if r.Scheduler, err = c.Scheduler(ctx); err != nil {
			c.Logger.Debug("failed to add the scheduler's status to a report", zap.Error(err))
		}
	}
	return r
}
