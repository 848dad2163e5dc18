package node

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/diagnose/tracing"
	"braid/internal/raftid"
)

// leaderLogPoll is how often PD's leader is sampled for the log.
const leaderLogPoll = 250 * time.Millisecond

// logLeaders has its own goroutine, so that a slow log output delays no Raft tick.
func (n *Node) logLeaders(ctx context.Context) {
	origin := time.Now()
	for stopped := false; !stopped; {
		stopped = task.Sleep(ctx, leaderLogPoll) != nil
		leader, term := n.oracle.Leader()
		if _, stalled := n.oracle.StandsStillSince(); stalled && !stopped {
			leader = 0
		}
		n.leaderLog.Tick(time.Since(origin), leader, term)
	}
	n.leaderLog.Flush()
}

func (n *Node) nameOrID(id raftid.StoreID) string {
	m, _ := n.table().Member(id)
	return cmp.Or(m.Name, id.String())
}

// startTracing returns the options that trace client requests, if that is enabled.
func (n *Node) startTracing() ([]grpc.ServerOption, error) {
	if !n.cfg.EnableTracing {
		return nil, nil
	}
	exporter, err := tracing.Start(n.tasks.Context(), n.cfg, n.log)
	if err != nil {
		return nil, err
	}
	n.onClose(exporter.Close)
	return []grpc.ServerOption{exporter.ServerOption()}, nil
}
