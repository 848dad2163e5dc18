package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"braid/cmd/internal/tools/bench/delay"
	"braid/cmd/internal/tools/bench/latency"
)

// Latency is the suite that counts hops and syncs. RunLatency runs it.
const Latency = "latency"

const (
	// latencyWarmUp lets queues and batches reach their steady size.
	latencyWarmUp = 2 * time.Second
	// electionsOver outlasts the elections in the regions that a killed node led.
	electionsOver = 5 * time.Second
	// placeTimeout bounds the wait for a new cluster's scheduler to place the leaders.
	placeTimeout = 20 * time.Second
)

// latencySuite only names the conditions, for the help and for --stages.
func latencySuite() suite {
	return suite{anySize: true, groups: []group{{stages: []stage{
		{name: string(latency.OneClient), about: "eight operations of one client, with delayed hops and syncs, beside five members of etcd"},
		{name: string(latency.Mixed), about: "the same operations of 50 clients"},
		{name: string(latency.Healthy), about: "150 puts/s of 50 clients"},
		{name: string(latency.Far), about: "those puts, --settle after a follower has moved --far-round-trip away"},
		{name: string(latency.Down), about: "those puts after a follower was killed"},
	}}}}
}

// LatencyOptions add to Options what only the latency suite has.
type LatencyOptions struct {
	Options
	FarRoundTrip time.Duration
	Seed         uint64
}

// Validate says what is wrong with the options.
func (o *LatencyOptions) Validate() error {
	errs := []error{o.Options.Validate(), o.Sizes.Cloud.ValidateFar(o.FarRoundTrip)}
	if o.Sizes.Regions < 2 {
		errs = append(errs, errors.New("a transaction over two regions needs at least two regions"))
	}
	if slices.ContainsFunc(o.Nodes, func(n int) bool { return n < 3 }) {
		errs = append(errs, errors.New("the latency suite needs at least three nodes"))
	}
	if slices.ContainsFunc(o.Systems, func(s System) bool { return s.Name == Tuned }) {
		errs = append(errs, fmt.Errorf("the latency suite does not measure %s", Tuned))
	}
	return errors.Join(errs...)
}

// RunLatency measures one cluster at a time, and enters the results in place of those that the report had. After a
// failure it goes on with the next cluster.
func RunLatency(ctx context.Context, o LatencyOptions, r *latency.Report) error {
	if err := errors.Join(o.Validate(), delay.Check()); err != nil {
		return err
	}
	settings := latency.Settings{Sync: o.Sizes.Cloud.Sync, RoundTrip: o.Sizes.Cloud.RoundTrip, FarRoundTrip: o.FarRoundTrip, Regions: o.Sizes.Regions}
	if r.HasResults() && r.Settings != settings {
		return ErrOtherResults
	}
	r.Settings, r.Machine, r.Date = settings, machine(), today()
	var tasks []task[*delayedCluster]
	for _, st := range suites[Latency].stages() {
		if o.chosen(st) {
			tasks = append(tasks, task[*delayedCluster]{name: st.name, measure: func(ctx context.Context, c *delayedCluster, _ int) error {
				return c.enter(ctx, latency.Condition(st.name), r)
			}})
		}
	}
	p := plan[*delayedCluster]{
		clusters: o.clusters(o.sizes), life: alone, rounds: 1, phases: [][]task[*delayedCluster]{tasks}, dependent: true,
		configure: func(s *servers) error {
			s.opts.Args = s.system.flags(splitAt(latency.Splits(o.Sizes.Regions)))
			return s.addDelays(o.DelayHelper, o.Sizes.Cloud)
		},
		prepare: func(ctx context.Context, s *servers) (*delayedCluster, error) {
			return &delayedCluster{servers: s, options: &o, victim: -1}, s.awaitScheduler(ctx, unloadedQuiet, placeTimeout)
		},
	}
	return errors.Join(p.run(ctx, &o.Driver), ctx.Err())
}

func (o *LatencyOptions) sizes(sys System) []int {
	if sys.isEtcd() {
		return []int{latency.EtcdNodes}
	}
	return o.Nodes
}

// delayedCluster is a cluster of the latency suite.
type delayedCluster struct {
	*servers
	options *LatencyOptions
	victim  int // index of the node that is far away or down, or -1
}

func (c *delayedCluster) enter(ctx context.Context, condition latency.Condition, r *latency.Report) error {
	result, err := c.result(ctx, condition)
	if err != nil {
		return err
	}
	first := result.Timings[0]
	c.note(fmt.Sprintf("%s: %s p50 %.1f ms, p99 %.1f ms; %s", condition, first.Operation, first.P50, first.P99, result.Leaders))
	r.Add(result)
	return c.options.keep(r)
}

func (c *delayedCluster) result(ctx context.Context, condition latency.Condition) (r latency.Result, err error) {
	r = latency.Result{Cluster: latency.Cluster{System: c.system.Name, Nodes: c.opts.Nodes}, Condition: condition, Command: c.options.Command}
	before, err := c.delays.Stats()
	if err != nil {
		return r, err
	}
	r.Timings, err = c.measure(ctx, condition)
	if err != nil {
		return r, err
	}
	if len(r.Timings) == 0 {
		return r, errors.New("no request began in the measured time; raise --duration")
	}
	after, err := c.delays.Stats()
	if err != nil {
		return r, err
	}
	if after.Syncs == before.Syncs || after.Chunks == before.Chunks {
		return r, errors.New("the servers bypassed the delay of syncs or of peer connections")
	}
	leaders, err := c.unharmed().leadersAmong(ctx, c.state.Nodes)
	if err != nil {
		return r, err
	}
	r.Leaders = c.describe(leaders)
	return r, nil
}

func (c *delayedCluster) measure(ctx context.Context, condition latency.Condition) ([]latency.Timing, error) {
	sizes := c.options.Sizes
	warmUp := latencyWarmUp
	switch condition {
	case latency.OneClient:
		// A round of replication, and a further sync, end what a request leaves behind.
		return c.load().Alone(ctx, sizes.Cloud.RoundTrip+2*sizes.Cloud.Sync)
	case latency.Mixed:
		return c.load().Mix(ctx, warmUp, sizes.Duration)
	case latency.Far:
		if err := c.moveVictimAway(ctx); err != nil {
			return nil, err
		}
		if c.system.hasRegions() {
			warmUp = max(warmUp, sizes.Settle)
		}
	case latency.Down:
		if err := c.killVictim(ctx); err != nil {
			return nil, err
		}
		warmUp = electionsOver
	}
	return c.load().Puts(ctx, warmUp, sizes.Duration)
}

// unharmed is the nodes other than the victim.
func (c *delayedCluster) unharmed() *servers {
	if c.victim < 0 {
		return c.servers
	}
	return c.subset(slices.Delete(slices.Clone(c.state.Nodes), c.victim, c.victim+1)...)
}

func (c *delayedCluster) describe(l leaders) string {
	nodes := c.state.Nodes
	text := nodes[l.main].Name + " leads"
	if slices.Max(l.regions) > 0 {
		text = fmt.Sprintf("PD at %s; regions by node %s", nodes[l.main].Name, strings.Trim(fmt.Sprint(l.regions), "[]"))
	}
	if c.victim >= 0 {
		text += "; the fault is at " + nodes[c.victim].Name
	}
	return text
}

func (c *delayedCluster) load() latency.Load {
	return latency.Load{Target: c.unharmed().target(), Regions: c.options.Sizes.Regions, Seed: c.options.Seed, Progress: c.options.Bar.Show}
}

// chooseVictim takes the follower that leads the most regions. It keeps an earlier victim, so that only one node is
// ever harmed.
func (c *delayedCluster) chooseVictim(ctx context.Context) error {
	if c.victim >= 0 {
		return nil
	}
	leaders, err := c.unharmed().leadersAmong(ctx, c.state.Nodes)
	if err != nil {
		return err
	}
	leaders.regions[leaders.main] = -1
	c.victim = slices.Index(leaders.regions, slices.Max(leaders.regions))
	return nil
}

func (c *delayedCluster) moveVictimAway(ctx context.Context) error {
	if err := c.chooseVictim(ctx); err != nil {
		return err
	}
	node := c.state.Nodes[c.victim]
	stats, err := c.delays.MoveAway(delay.Far{Peer: int64(c.victim), PID: int64(node.Process.PID), RoundTrip: c.options.FarRoundTrip})
	if err == nil && stats.FarDialed == 0 {
		return fmt.Errorf("found no peer connection that %s has dialed, so it cannot be moved away", node.Name)
	}
	return err
}

func (c *delayedCluster) killVictim(ctx context.Context) error {
	if err := c.chooseVictim(ctx); err != nil {
		return err
	}
	node := c.state.Nodes[c.victim]
	if !node.Process.Alive() {
		return fmt.Errorf("%s has exited by itself", node.Name)
	}
	return syscall.Kill(node.Process.PID, syscall.SIGKILL)
}
