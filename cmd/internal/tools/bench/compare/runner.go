package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// lifecycle says how the clusters of a plan share the machine.
type lifecycle int

const (
	// together runs all clusters, which take turns at each task of each round. The figures of a ratio are then close in
	// time, and the caches stay warm.
	together lifecycle = iota
	// alone runs one cluster at a time, through all rounds.
	alone
	// fresh runs one cluster at a time, and starts a new one for each round.
	fresh
)

// clusterID is a system at a size.
type clusterID struct {
	system System
	nodes  int
}

func (c clusterID) String() string { return c.system.Name + ", " + nodesText(c.nodes) }

// plan is a series of measurements on a set of clusters. C is what its tasks keep of a running cluster.
type plan[C any] struct {
	clusters []clusterID
	life     lifecycle
	rounds   int
	// A phase has all its rounds before the next phase begins.
	phases [][]task[C]
	// dependent tasks build on each other, so a cluster takes no further turn after a failure.
	dependent bool
	// keepAs, if not empty, begins the names of directories that outlive the run, and that a later run continues with.
	keepAs string

	// configure is called before a cluster starts, and prepare before its first turn.
	configure func(*servers) error
	prepare   func(context.Context, *servers) (C, error)
	// failed, if not nil, records a failure. One of starting a cluster counts for its first needed task.
	failed func(c clusterID, task string, err error) error
}

// task measures one thing on a cluster, and enters the result.
type task[C any] struct {
	name string
	// skip, if not nil, reports whether a round is not needed.
	skip    func(c clusterID, round int) bool
	measure func(ctx context.Context, c C, round int) error
}

func (t task[C]) needed(c clusterID, round int) bool { return t.skip == nil || !t.skip(c, round) }

// runner executes a plan.
type runner[C any] struct {
	plan[C]
	driver *Driver
	launch func(context.Context, clusterID) (*servers, error)
	errs   []error
}

// running is a prepared cluster.
type running[C any] struct {
	*servers
	state  C
	broken bool
}

// run measures until ctx ends. It goes on after a failure, because the other results stand by themselves.
func (p plan[C]) run(ctx context.Context, d *Driver) error {
	r := &runner[C]{plan: p, driver: d, launch: func(ctx context.Context, c clusterID) (*servers, error) {
		return d.start(ctx, c, p.keepAs, p.configure)
	}}
	return r.run(ctx)
}

func (r *runner[C]) run(ctx context.Context) error {
	var rounds []int
	for round := range r.rounds {
		rounds = append(rounds, round)
	}
	switch r.life {
	case together:
		r.runSet(ctx, r.clusters, rounds)
	case alone:
		for _, c := range r.clusters {
			r.runSet(ctx, []clusterID{c}, rounds)
		}
	case fresh:
		for _, round := range rounds {
			for _, c := range rotate(r.clusters, round) {
				r.runSet(ctx, []clusterID{c}, []int{round})
			}
		}
	}
	return errors.Join(r.errs...)
}

// rotate lets another element begin each round, so that none always follows the same one's background work.
func rotate[T any](all []T, round int) []T {
	first := round % max(len(all), 1)
	return slices.Concat(all[first:], all[:first])
}

// runSet runs clusters at the same time, for some rounds.
func (r *runner[C]) runSet(ctx context.Context, clusters []clusterID, rounds []int) {
	set := r.startSet(ctx, clusters, rounds)
	for _, phase := range r.phases {
		for _, round := range rounds {
			for _, t := range phase {
				for _, c := range rotate(set, round) {
					r.turn(ctx, c, t, round)
				}
			}
		}
	}
	r.driver.Bar.Clear()
	for _, c := range set {
		r.errs = append(r.errs, c.stop())
	}
}

// startSet starts and prepares those of the clusters that have work in these rounds.
func (r *runner[C]) startSet(ctx context.Context, clusters []clusterID, rounds []int) (set []*running[C]) {
	tasks := slices.Concat(r.phases...)
	for _, id := range clusters {
		first := slices.IndexFunc(tasks, func(t task[C]) bool {
			return slices.ContainsFunc(rounds, func(round int) bool { return t.needed(id, round) })
		})
		if first < 0 || ctx.Err() != nil {
			continue
		}
		r.driver.note("starting " + id.String())
		r.driver.Bar.Title(id.String())
		s, err := r.launch(ctx, id)
		if err != nil {
			r.fail(ctx, id, tasks[first].name, err)
			continue
		}
		state, err := r.prepare(ctx, s)
		if err != nil {
			s.noteLogs(ctx)
			r.fail(ctx, id, tasks[first].name, fmt.Errorf("failed to prepare the cluster: %w", err))
			r.errs = append(r.errs, s.stop())
			continue
		}
		for _, other := range set {
			s.others, other.others = append(s.others, other.servers), append(other.others, s)
		}
		set = append(set, &running[C]{servers: s, state: state})
	}
	return set
}

func (r *runner[C]) turn(ctx context.Context, c *running[C], t task[C], round int) {
	if ctx.Err() != nil || c.broken || !t.needed(c.clusterID, round) {
		return
	}
	r.driver.Bar.Title(fmt.Sprintf("%s, %s, round %d of %d", t.name, c.clusterID, round+1, r.rounds))
	if err := t.measure(ctx, c.state, round); err != nil {
		c.broken = r.dependent
		c.noteLogs(ctx)
		r.fail(ctx, c.clusterID, t.name, fmt.Errorf("round %d: %w", round+1, err))
	}
}

// fail reports an error, unless an interruption caused it.
func (r *runner[C]) fail(ctx context.Context, c clusterID, task string, err error) {
	if ctx.Err() != nil {
		return
	}
	named := fmt.Errorf("%s, %s: %w", task, c, err)
	r.driver.note("FAILED: " + named.Error())
	r.errs = append(r.errs, named)
	if r.failed != nil {
		r.errs = append(r.errs, r.failed(c, task, err))
	}
}
