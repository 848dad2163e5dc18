package store

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
)

const handOverPoll = 5 * time.Millisecond

// TransferAll transfers the leadership of every group before the node stops, so that nobody has to wait for an
// election. It returns once this node knows the new leaders, because its peers then do too. After a third of the
// timeout, a group that is still led locally is offered to another replica.
func (l *Leaders) TransferAll(ctx context.Context, timeout time.Duration) {
	l.Standing.announceStop()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	retry := time.NewTicker(timeout / 3)
	defer retry.Stop()
	look := time.NewTicker(handOverPoll)
	defer look.Stop()
	given := map[raftid.GroupID]bool{}
	for round := 0; ; round++ {
		for _, st := range l.cfg.Raft.Statuses() {
			if to, ok := l.successor(&st, round); ok {
				if err := l.cfg.Raft.Transfer(st.ID, to); err == nil {
					given[st.ID] = true
				}
			}
		}
		if len(given) == 0 {
			return
		}
		for again := false; !again; {
			select {
			case <-ctx.Done():
				l.logKept(l.keeps(given, round))
				return
			case <-retry.C:
				again = true
			case <-look.C:
				if len(l.keeps(given, round)) == 0 {
					return
				}
			}
		}
	}
}

// logKept warns unless each of the groups has another voter that is stopping, which may leave nobody to take over.
func (l *Leaders) logKept(groups []raftid.GroupID) {
	level := zap.InfoLevel
	for _, id := range groups {
		if !slices.ContainsFunc(l.descriptorOf(id).Voters(), l.cfg.Network.Stopping) {
			level = zap.WarnLevel
		}
	}
	l.cfg.Logger.Log(level, "stopping before all leadership was transferred", zap.Int("groups", len(groups)))
}

// keeps returns the groups led here that another replica could lead, and those given away of which no new
// leader is known.
func (l *Leaders) keeps(given map[raftid.GroupID]bool, round int) (groups []raftid.GroupID) {
	for _, st := range l.cfg.Raft.Statuses() {
		if _, ok := l.successor(&st, round); ok || given[st.ID] && st.Leader == 0 {
			groups = append(groups, st.ID)
		}
	}
	return groups
}

// successor returns the replica that should take over a locally led group.
func (l *Leaders) successor(st *raftstore.GroupStatus, round int) (raftid.ReplicaID, bool) {
	if !st.Leading {
		return 0, false
	}
	p, ok := l.storeView().Successor(l.descriptorOf(st.ID), round, l.colocated.Load())
	return p.Replica, ok
}

// descriptorOf returns the descriptor of a local group, or an empty one.
func (l *Leaders) descriptorOf(group raftid.GroupID) *pdpb.Descriptor {
	if group == raftid.PDGroup {
		return l.cfg.Oracle.PDGroup()
	}
	if h := l.cfg.Host.Get(group); h != nil {
		return new(h.Descriptor())
	}
	return &pdpb.Descriptor{}
}
