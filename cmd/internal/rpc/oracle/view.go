package oracle

import (
	"context"
	"time"

	"braid/cmd/internal/base/task"
	"braid/internal/raftid"
	"braid/pd"
	"braid/pd/pdpb"
)

// DirectoryChanged reports a new directory or member table, and passes that on to Config.OnDirectory.
func (o *Oracle) DirectoryChanged() {
	o.Settings.directoryChanged()
	task.Wake(o.changed)
	o.cfg.OnDirectory()
}

// Level returns the cluster version as far as this node knows.
func (o *Oracle) Level() pdpb.Level { return o.cfg.Table().Level }

// PDReplica returns the initialized local replica of PD, or nil. Single-group mode has none.
func (o *Oracle) PDReplica() *pd.Replica { return o.host.Replica() }

// SharedFsync reports whether regions may report entries before they commit (N6).
func (o *Oracle) SharedFsync() bool { return o.host.SharedFsync() }

// PDGroup returns the newest known configuration of PD, or of the one region in single-group mode.
func (o *Oracle) PDGroup() *pdpb.Descriptor {
	group := &o.cfg.Table().PD
	if d := o.Directory(); d != nil && d.Cluster != nil && d.Cluster.PD.Epoch > group.Epoch {
		return &d.Cluster.PD
	}
	return group
}

// KnownRegions is Regions, but also works while the single group's replica, which holds the directory, has no state.
func (o *Oracle) KnownRegions() []pdpb.Descriptor {
	if d := o.PDGroup(); d.ID == raftid.FirstRegion {
		return []pdpb.Descriptor{*d}
	}
	return o.Regions()
}

// RegionsThrough implements host.Oracle.
func (o *Oracle) RegionsThrough(cut pdpb.Cut) ([]pdpb.Descriptor, bool) {
	if d, ok := o.Client.DirectoryThrough(cut); ok {
		return d.Regions, true
	}
	return nil, false
}

// KnownLeader is Leader, but zero once PD's stream has stalled: the node may be partitioned.
func (o *Oracle) KnownLeader() raftid.StoreID {
	if _, stalled := o.StandsStillSince(); stalled {
		return 0
	}
	leader, _ := o.Leader()
	return leader
}

// AwaitCut waits until PD's stream has brought everything through a cut. On a node with a PD replica, the directory
// of that time comes first; other nodes fetch it right after.
func (o *Oracle) AwaitCut(ctx context.Context, cut pdpb.Cut) error {
	if o.Mark().Cut >= cut {
		return nil
	}
	o.WantMark(cut)
	return task.Poll(ctx, 5*time.Millisecond, func() bool { return o.Mark().Cut >= cut })
}
