package compare

import (
	"context"
	"errors"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
	"braid/internal/backoff"
)

func capacitySuite() suite {
	return suite{anySize: true, braidOnly: true, groups: []group{
		{life: fresh, once: true, flags: regionPerKey, stages: []stage{
			{name: "idle", about: "the cost of --regions idle regions, also with a node down", measure: idleRegions},
		}},
		{life: fresh, once: true, flags: func(params) []string { return []string{"--region-replicas=3"} }, stages: []stage{
			{name: "large", about: "latency in the first and last of --gib GiB, balance, memory and restart", measure: largeStore},
		}},
	}}
}

// regionKeys has one short key per region.
func (p params) regionKeys() *bench.Keys { return &bench.Keys{Size: 5, Space: int64(p.Regions)} }

func regionPerKey(p params) []string { return splitAt(p.regionKeys().Splits(p.Regions)) }

// idleCost measures the servers during a pause.
func (s *servers) idleCost(ctx context.Context, d time.Duration) (cost, error) {
	return s.costOf(func() error { return backoff.Sleep(ctx, d) })
}

// recovery kills all nodes, and measures the time until they are ready and until check has passed.
func (s *side) recovery(ctx context.Context, what string, check func(context.Context, []*clientv3.Client) error) ([]value, error) {
	if err := s.kill(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	began := time.Now()
	ready, err := s.restart(ctx)
	if err != nil {
		return nil, err
	}
	conns, err := s.dial(ctx, s.nodes)
	if err != nil {
		return nil, err
	}
	defer bench.CloseAll(conns)
	if err := check(ctx, conns); err != nil {
		return nil, err
	}
	checked := time.Since(began)
	u, err := s.usage()
	if err != nil {
		return nil, err
	}
	return []value{
		{name: "kill -9 to ready", unit: "s", value: ready.Seconds()},
		{name: "kill -9 to " + what, unit: "s", value: checked.Seconds()},
		{name: "RSS of all nodes after the restart", unit: "MiB", value: u.rss},
	}, nil
}

// idleRegions measures an unused cluster: whole, without the node that led most regions, and after its return.
func idleRegions(ctx context.Context, s *side) (values []value, err error) {
	phase := func(name string, running *servers) error {
		s.note(name)
		measured, err := s.idlePhase(ctx, running)
		for _, v := range measured {
			v.name = name + ": " + v.name
			values = append(values, v)
		}
		return err
	}
	if err := phase("all nodes up", s.servers); err != nil || s.nodes < 3 {
		return values, err
	}
	nodes := slices.Clone(s.state.Nodes)
	led, err := s.metricByNode(ctx, leadersMetric)
	if err != nil {
		return values, err
	}
	victim := slices.Index(led, slices.Max(led))
	if err := s.subset(nodes[victim]).kill(); err != nil {
		return values, err
	}
	if err := phase("one node down", s.subset(slices.Delete(nodes, victim, victim+1)...)); err != nil {
		return values, err
	}
	if err = s.launch(ctx); err == nil {
		err = phase("after its return", s.servers)
	}
	return values, err
}

// idlePhase writes to every region, waits, and measures the running nodes.
func (s *side) idlePhase(ctx context.Context, running *servers) ([]value, error) {
	conns, err := running.dial(ctx, len(running.state.Nodes))
	if err != nil {
		return nil, err
	}
	c, keys, began := &retryingClient{conns: conns}, s.regionKeys(), time.Now()
	err = bench.Each(ctx, 64, keys.Space, func(ctx context.Context, client int, n int64) error {
		_, _, err := c.do(ctx, client, clientv3.OpPut(keys.Key(n), "v"))
		return err
	})
	writing := time.Since(began)
	if bench.CloseAll(conns); err != nil {
		return nil, err
	}
	if err := backoff.Sleep(ctx, s.Settle); err != nil {
		return nil, err
	}
	const sent = "braid_raftstore_messages_sent_total"
	before, errBefore := running.totals(ctx, sent, syncsMetric)
	idle, errIdle := running.idleCost(ctx, s.Duration)
	after, errAfter := running.totals(ctx, sent, syncsMetric, groupsMetric)
	u, errUsage := running.usage()
	if err := errors.Join(errBefore, errIdle, errAfter, errUsage); err != nil {
		return nil, err
	}
	return []value{
		{name: "CPU of all nodes", unit: "% of a core", value: 100 * idle.cpu.Seconds() / s.Duration.Seconds()},
		{name: "RSS of all nodes", unit: "MiB", value: u.rss},
		{name: "replicas", unit: unitCount, value: after[groupsMetric]},
		{name: "Raft messages in " + s.Duration.String(), unit: unitCount, value: after[sent] - before[sent]},
		{name: "syncs in " + s.Duration.String(), unit: unitCount, value: after[syncsMetric] - before[syncsMetric]},
		{name: "a write to every region", unit: "s", value: writing.Seconds(), failed: c.failed.Load()},
	}, nil
}
