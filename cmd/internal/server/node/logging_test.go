package node

import (
	"maps"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
)

func logEveryRequest(c *config.Config) { c.WarnUnaryRequest = time.Nanosecond }

// lastStages returns the stages of the node's last request, which is logged before its response is sent.
func (n *testNode) lastStages() []string {
	n.t.Helper()
	lines := n.logs.FilterMessage("request stats").All()
	fields := lines[len(lines)-1].ContextMap()
	stages := fields["stages"].(map[string]any)
	var sum time.Duration
	for _, d := range stages {
		sum += d.(time.Duration)
	}
	if sum != fields["time spent"] {
		n.t.Errorf("stages add up to %v: %v", sum, fields)
	}
	return slices.Collect(maps.Keys(stages))
}

// awaitStages repeats a request until it passes through the stages. Any one try may meet a leadership change.
func (n *testNode) awaitStages(what string, req *pb.TxnRequest, want ...string) {
	n.t.Helper()
	n.eventually("stages of "+what+" are logged", func() bool {
		if _, err := n.kv.Txn(within(n.t), req); err != nil {
			return false
		}
		got := n.lastStages()
		return !slices.ContainsFunc(want, func(s string) bool { return !slices.Contains(got, s) })
	})
}

func TestLogsShowStagesAndLeaders(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"), logEveryRequest)
	c.start(c.nodes...)
	write := &pb.TxnRequest{Success: []*pb.RequestOp{opPut("a", "1")}}
	for _, n := range c.nodes { // the leader, and two that forward
		n.awaitStages("a write", write, "admission", "leader-queue", "raft-commit", "ordering", "apply")
	}
	get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a")}}}
	c.nodes[0].awaitStages("a read", &pb.TxnRequest{Success: []*pb.RequestOp{get}}, "read-point", "read")
	c.nodes[0].awaitStages("a cross-region transaction", &pb.TxnRequest{Success: []*pb.RequestOp{get, opPut("a", "2"), opPut("z", "2")}}, "txn-lock", "txn-evaluate", "txn-commit")

	// Whoever leads now, the last lines must come to name a survivor.
	old := c.replicaOf("a", true)
	a, b := c.nodes[(old.i+1)%3], c.nodes[(old.i+2)%3]
	c.stop(old)
	c.eventually("the new leaders are logged", func() bool {
		pd := a.logs.FilterMessage("PD leader changed").All()
		region := a.logs.FilterMessage("region leader changed").FilterField(zap.Uint64("region", uint64(a.regionOf("a").ID))).All()
		survivor := func(f map[string]any) bool { return f["leader"] == a.cfg.Name || f["leader"] == b.cfg.Name }
		return len(pd) > 0 && survivor(pd[len(pd)-1].ContextMap()) && len(region) > 0 && survivor(region[len(region)-1].ContextMap())
	})
}

func TestSplitKeyIsLoggedAsText(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.start(c.nodes...)
	c.nodes[0].splitNow("/pods/\xff")
	c.eventually("the split is logged", func() bool {
		lines := c.nodes[0].logs.FilterMessage("split region").All()
		return len(lines) > 0 && lines[0].ContextMap()["new-range"] == `["/pods/\xff",+inf)`
	})
}
