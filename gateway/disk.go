package gateway

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"

	"braid/router"
)

// Disk is the member's disk, which raises NOSPACE when it is nearly full.
type Disk interface {
	// DiskFull reports whether the member must stop growing, and the bytes that are left.
	DiskFull() (available int64, full bool)
	// DiskSampled delivers a value whenever the result of DiskFull may have changed.
	DiskSampled() <-chan struct{}
	// AdmitWrite waits until few enough bytes are in flight that they cannot fill the disk unnoticed.
	// It is first called with a context that has ended, and should succeed then if it need not wait.
	AdmitWrite(ctx context.Context, bytes int64) (done func(), err error)
	// FileBytes is the size of the database's files.
	FileBytes() int64
	// GrowthBytes estimates how much the database can grow before the disk is full.
	GrowthBytes() float64
}

// reportedSize adds the space that defragmentation could return to the total. Tools expect the total to be
// at least the size in use, which compressed files need not be.
func reportedSize(c Cluster, d Disk) (total, inUse int64) {
	total, inUse = c.DBSize()
	return max(total, d.FileBytes()), inUse
}

// reportedQuota is the quota in Status and in the metric. Alerts compare the size with it, so without a quota it is
// the limit that the disk sets.
func reportedQuota(c Cluster, d Disk) float64 {
	if quota := c.DBSizeQuota(); quota != 0 {
		return float64(quota)
	}
	total, _ := reportedSize(c, d)
	return float64(total) + d.GrowthBytes()
}

// noWait is a context that has ended.
var noWait = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// claimSpace is fits for requests that can be large. A write that has to wait starts its request timeout here, in the
// returned context, so that the wait counts against it. Others leave that to the router, which saves a timer.
func (c *call) claimSpace(ctx context.Context, cost int64) (_ context.Context, err error) {
	if d := c.s.cfg.Disk; cost > 0 {
		if c.slot.unclaim, err = d.AdmitWrite(noWait, cost); err != nil {
			ctx, c.slot.cancel = router.WithIdleTimeout(ctx, c.s.cfg.RequestTimeout)
			if c.slot.unclaim, err = d.AdmitWrite(ctx, cost); err != nil {
				return ctx, c.writeStatus(ctx, err)
			}
		}
	}
	return ctx, c.s.fits(ctx, cost)
}

// fitsDisk refuses growth on a nearly full disk, and raises the alarm by which all members refuse.
func (s *Server) fitsDisk(ctx context.Context) error {
	if available, full := s.cfg.Disk.DiskFull(); full {
		s.raiseAlarm(ctx, zap.Int64("disk-available-bytes", available))
		return rpctypes.ErrGRPCNoSpace
	}
	return nil
}

// watchDisk raises the alarm when other members' writes or another program fill the disk. As with the quota, a
// cleared alarm returns only with the next write.
func (s *Server) watchDisk() {
	ctx, d := s.untilStop(), s.cfg.Disk
	member := s.cfg.Cluster.MemberID()
	own := func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_NOSPACE && a.MemberID == member }
	var size int64
	for raised := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-d.DiskSampled():
		}
		before := size
		size, _ = s.cfg.Cluster.DBSize()
		if available, full := d.DiskFull(); !full {
			raised = false
		} else if !raised || size > before {
			raised = slices.ContainsFunc(s.cfg.Auth.Alarms(), own) || s.raiseAlarm(ctx, zap.Int64("disk-available-bytes", available))
		}
	}
}
