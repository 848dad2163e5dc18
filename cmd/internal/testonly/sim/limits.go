package sim

import (
	"time"

	"braid/pd"
	"braid/pd/order"
	"braid/raftstore"
	"braid/region"
)

// Limits are small, except in overload and health scenarios. With aim.tiny each bounded buffer that drops instead of refusing
// overflows all the time, so the run stalls if nobody resends what was dropped.

func (w *World) regionLimits() region.Limits {
	a := &w.aim
	if a.overload > 0 {
		return w.slowLimits()
	}
	if a.productTimers() {
		return region.DefaultLimits
	}
	l := region.TinyLimits
	l.EntryBytesMax, l.QueueBytesMax, l.InflightBytesMax, l.ItemsMax = 1<<10, 1<<16, 1<<14, 64
	l.ReadKeysMax, l.ReadBytesMax = 64, 1<<16
	l.TurnBytesMax, l.TurnKeysMax = 256, 6
	l.LocksMax, l.PreparedBytesMax = 16, 1<<12
	l.LockTicksMax, l.LockWaitTicksMax, l.AbortTicks, l.SplitWaitTicks = 40, 60, 30, 30
	if n := a.patience; n > 0 {
		l.LockTicksMax, l.LockWaitTicksMax = n*l.LockTicksMax, n*l.LockWaitTicksMax
		l.LocksMax *= 4
		if !a.rush {
			l.StandBackTicks *= n
		}
	}
	if a.singleEarly {
		l.EarlyBytesMax, l.EarlyBatchBytesMax = 512, 2<<10
	}
	if a.direct {
		l.PipelinePreparesMax = 1
	}
	if a.bulk {
		l.BulkKeys, l.TurnKeysMax = 1, 3
	}
	if a.tiny {
		l.ItemsMax, l.SealsMax, l.WindowBytesMax, l.LocksMax, l.PreparedBytesMax = 1, 1, 1, 2, 1
	}
	return l
}

func (a *aim) pdLimits() (pd.Limits, order.CutterOptions) {
	if a.repairs > 0 { // a slow replay shows each old directory (Q3)
		return pd.Limits{CheckpointEvery: a.checkpoint, ApplyBytesMax: 1}, order.CutterOptions{}
	}
	if !a.tiny {
		return pd.Limits{CheckpointEvery: a.checkpoint}, order.CutterOptions{}
	}
	return pd.Limits{CheckpointEvery: a.checkpoint, ReportsMax: 1, ReadsMax: 2, ProposalsMax: 2, StreamReqsMax: 1, ApplyBytesMax: 1},
		order.CutterOptions{PartsMax: 2, SealsMax: 1}
}

func (a *aim) clientTimes() order.ClientOptions {
	if a.productTimers() {
		return order.ClientOptions{}
	}
	return order.ClientOptions{
		CallTimeout: 60 * time.Millisecond, RetryAfter: 5 * time.Millisecond, ResendAfter: 40 * time.Millisecond,
		FollowerDelay: 60 * time.Millisecond, SubscribeRetry: 40 * time.Millisecond, StandstillAfter: 120 * time.Millisecond,
	}
}

// batchMax is how many regions one request to pd may name; 0 is the default.
func (a *aim) batchMax() int {
	if a.tiny {
		return 2
	}
	return 0
}

func (s *store) limitGroup(cfg *raftstore.GroupConfig) {
	cfg.KeepBytes = func() uint64 { return 16 << 20 } // raftstore.Store's share for each of a few groups
	if s.w.aim.overload == 0 {
		cfg.KeepEntries, cfg.KeepForFollowers = -1, -1
	}
	if s.w.aim.tiny {
		cfg.MaxMessageBytes, cfg.MaxInflightMessages, cfg.MaxUncommittedBytes = 128, 2, 256
		cfg.Full = func() bool { return s.disk.Pending() > 6 }
	}
}

// mailboxFull reports whether a group drops the next message, as raftstore.Store's mailbox does.
func (g *group) mailboxFull() bool {
	return g.s.w.aim.tiny && len(g.in.Messages)+len(g.in.Controls) >= 8
}
