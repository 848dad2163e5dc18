package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"braid/cmd/internal/tools/bench"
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
	// placedQuiet outlasts the scheduler's three seconds of patience.
	placedQuiet = 5 * time.Second
)

// latencySuite only names the conditions, for the help and for --stages.
func latencySuite() []stage {
	return []stage{
		{name: string(latency.OneClient), about: "eight operations of one client, with delayed hops and syncs, beside five members of etcd"},
		{name: string(latency.Mixed), about: "the same operations of 50 clients"},
		{name: string(latency.Healthy), about: "150 puts/s of 50 clients"},
		{name: string(latency.Far), about: "those puts, --settle after a follower has moved --far-round-trip away"},
		{name: string(latency.Down), about: "those puts after a follower was killed"},
	}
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
	return o.eachCluster(ctx, o.sizes, func(sys System, nodes int) error {
		err := o.measureCluster(ctx, sys, nodes, r)
		if err != nil {
			return fmt.Errorf("%s, %s: %w", sys.Name, nodesText(nodes), err)
		}
		return nil
	})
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

func (o *LatencyOptions) measureCluster(ctx context.Context, sys System, nodes int, r *latency.Report) (err error) {
	o.note(fmt.Sprintf("starting %s, %s", sys.Name, nodesText(nodes)))
	args := sys.args(latency.Splits(o.Sizes.Regions), false)
	srv, err := o.startNew(ctx, sys, nodes, args, func(s *servers) error { return s.addDelays(o.DelayHelper, o.Sizes.Cloud) })
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, srv.stop()) }()
	c := &delayedCluster{servers: srv, options: o, victim: -1}
	if err := c.awaitPlacement(ctx); err != nil {
		return err
	}
	for _, condition := range latency.Conditions {
		if len(o.Stages) > 0 && !slices.Contains(o.Stages, string(condition)) {
			continue
		}
		title := fmt.Sprintf("%s, %s, %s", sys.Name, nodesText(nodes), condition)
		o.Bar.Title(title)
		result, err := c.result(ctx, condition)
		if err != nil {
			return fmt.Errorf("%s: %w", condition, err)
		}
		first := result.Timings[0]
		o.note(fmt.Sprintf("%s: %s p50 %.1f ms, p99 %.1f ms; %s", title, first.Operation, first.P50, first.P99, result.Leaders))
		r.Add(result)
		err = o.keep(r)
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *delayedCluster) hasScheduler() bool { return !c.system.isEtcd() && c.system.Name != Single }

// awaitPlacement lets the scheduler of a new cluster put the leaders where it wants them.
func (c *delayedCluster) awaitPlacement(ctx context.Context) error {
	if !c.hasScheduler() {
		return nil
	}
	watch := &schedulerWatch{quiet: placedQuiet}
	deadline := time.Now().Add(placeTimeout)
	return until(ctx, func() (bool, error) {
		if time.Now().After(deadline) {
			c.options.note(fmt.Sprintf("the scheduler is still working after %s; measuring all the same", placeTimeout))
			return true, nil
		}
		return c.pollScheduler(ctx, watch)
	})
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
	leaders, err := c.leaders(ctx)
	if err != nil {
		return r, err
	}
	r.Leaders = leaders.describe(c.state.Nodes, c.victim)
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
		if c.hasScheduler() {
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
func (c *delayedCluster) unharmed() bench.Target {
	t := c.target()
	if c.victim >= 0 {
		t.Endpoints = slices.Delete(t.Endpoints, c.victim, c.victim+1)
	}
	return t
}

func (c *delayedCluster) load() latency.Load {
	return latency.Load{Target: c.unharmed(), Regions: c.options.Sizes.Regions, Seed: c.options.Seed, Progress: c.options.Bar.Show}
}

// chooseVictim keeps an earlier one, so that only one node is ever harmed.
func (c *delayedCluster) chooseVictim(ctx context.Context) error {
	if c.victim >= 0 {
		return nil
	}
	leaders, err := c.leaders(ctx)
	if err != nil {
		return err
	}
	c.victim = leaders.busiestFollower()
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
