package compare

import (
	"context"
	"errors"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/cluster"
)

func capacitySuite() []stage {
	stages := []stage{
		{name: "idle", about: "the cost of --regions idle regions, also with a node down", measure: idleRegions,
			flags: func(p params) []string { return splitAt(p.regionKeys().Splits(p.Regions)) }},
		{name: "large", about: "latency in the first and last of --gib GiB, balance, memory and restart", measure: largeStore,
			flags: func(params) []string { return []string{"--region-replicas=3"} }},
	}
	for i := range stages {
		st := &stages[i]
		st.group, st.life, st.space, st.once, st.braidOnly = st.name, fresh, keySpace, true, true
	}
	return stages
}

// regionKeys has one short key per region.
func (p params) regionKeys() *bench.Keys { return &bench.Keys{Size: 5, Space: int64(p.Regions)} }

// subset is a view of some nodes, to measure or kill them.
func (s *servers) subset(nodes ...cluster.Node) *servers {
	return &servers{system: s.system, state: &cluster.State{Nodes: nodes}}
}

// idleUsage returns the CPU time and syncs of a pause, and the memory at its end.
func (s *servers) idleUsage(ctx context.Context, d time.Duration) (usage, error) {
	before, errBefore := s.usage(ctx)
	errPause := bench.Pause(ctx, d)
	after, errAfter := s.usage(ctx)
	return usage{cpu: after.cpu - before.cpu, syncs: after.syncs - before.syncs, rss: after.rss}, errors.Join(errBefore, errPause, errAfter)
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
	u, err := s.usage(ctx)
	if err != nil {
		return nil, err
	}
	return []value{
		{name: "kill -9 to ready", unit: "s", value: ready.Seconds()},
		{name: "kill -9 to " + what, unit: "s", value: checked.Seconds()},
		{name: "RSS of all nodes after the restart", unit: "MiB", value: float64(u.rss) / mib},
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
	victim, most := 0, 0.0
	for i, n := range nodes {
		if led, err := s.subset(n).metric(ctx, "braid_region_leaders"); err != nil {
			return values, err
		} else if led > most {
			victim, most = i, led
		}
	}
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
	if err := bench.Pause(ctx, s.Settle); err != nil {
		return nil, err
	}
	const sent = "braid_raftstore_messages_sent_total"
	before, errBefore := running.metric(ctx, sent)
	u, errUsage := running.idleUsage(ctx, s.Duration)
	after, errAfter := running.metric(ctx, sent)
	groups, errGroups := running.metric(ctx, "braid_raftstore_groups")
	if err := errors.Join(errBefore, errUsage, errAfter, errGroups); err != nil {
		return nil, err
	}
	return []value{
		{name: "CPU of all nodes", unit: "% of a core", value: 100 * u.cpu.Seconds() / s.Duration.Seconds()},
		{name: "RSS of all nodes", unit: "MiB", value: float64(u.rss) / mib},
		{name: "replicas", unit: unitCount, value: groups},
		{name: "Raft messages in " + s.Duration.String(), unit: unitCount, value: after - before},
		{name: "syncs in " + s.Duration.String(), unit: unitCount, value: u.syncs},
		{name: "a write to every region", unit: "s", value: writing.Seconds(), failed: c.failed.Load()},
	}, nil
}
