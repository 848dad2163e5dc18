package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"braid/cmd/internal/tools/bench/delay"
	"braid/cmd/internal/tools/cluster"
)

// Options say what to compare.
type Options struct {
	Driver
	Suite  string
	Stages []string // of the suite; empty: all
	Rounds int
	Scale  float64 // of times and amounts; 1 is what the suite was made for
	Sizes  Sizes
	// TrialNodes are the sizes of the suite Kubernetes.
	TrialNodes []int
	// Resume measures only the rounds that the table lacks.
	Resume bool
	// KeepData leaves the cluster of the suite KubeLarge in Dir, and continues with one that is there.
	KeepData bool
	// Profiles, if not empty, is a directory for the CPU profiles of the suite Ceilings.
	Profiles string
	// DelayHelper is a command that calls delay.Serve.
	DelayHelper []string
}

// Validate says what is wrong with the options.
func (o *Options) Validate() error {
	errs := []error{o.Sizes.validate()}
	suite, ok := o.suite()
	if !ok {
		errs = append(errs, fmt.Errorf("there is no suite %q: %s", o.Suite, strings.Join(Suites(), ", ")))
	}
	for _, name := range o.Stages {
		if names := suite.stageNames(); ok && !slices.Contains(names, name) {
			errs = append(errs, fmt.Errorf("suite %s has no stage %q: %s", o.Suite, name, strings.Join(names, ", ")))
		}
	}
	for _, n := range o.Nodes {
		if suite.anySize && (n < 1 || n > cluster.NodesMax) {
			errs = append(errs, fmt.Errorf("a cluster must have 1 to %d nodes, not %d", cluster.NodesMax, n))
		} else if !suite.anySize && n != 1 && n != 3 && n != 5 {
			errs = append(errs, fmt.Errorf("a cluster has 1, 3 or 5 nodes here, not %d", n))
		}
	}
	if o.Suite == KubeLarge {
		large := o.params().largeOptions()
		errs = append(errs, large.Validate())
	} else if o.KeepData {
		errs = append(errs, fmt.Errorf("only the suite %s can keep its data", KubeLarge))
	}
	if o.Suite == Kubernetes {
		errs = append(errs, o.validateTrials())
	} else if o.Suite == Summary {
		errs = append(errs, o.Sizes.Trials.of(max(o.Sizes.Kube.MaxNodes, DefaultTrialNodes[0])).Validate())
	}
	if o.Sizes.Kube.CompactOnce && o.Suite != Summary {
		errs = append(errs, fmt.Errorf("only the suite %s can compact once in a Kubernetes trial", Summary))
	}
	if o.Profiles != "" && o.Suite != Ceilings {
		errs = append(errs, fmt.Errorf("only the suite %s takes profiles", Ceilings))
	}
	if suite.multiOnly && slices.ContainsFunc(o.Systems, func(s System) bool { return !s.hasRegions() }) {
		errs = append(errs, fmt.Errorf("suite %s measures only Braid in multi-group mode", o.Suite))
	}
	if o.Rounds < 1 {
		errs = append(errs, errors.New("at least one round is needed"))
	}
	if !(o.Scale > 0 && o.Scale <= 10) {
		errs = append(errs, errors.New("the scale must be above 0 and at most 10"))
	}
	for i, sys := range o.Systems {
		if slices.ContainsFunc(o.Systems[:i], func(s System) bool { return s.Name == sys.Name }) {
			errs = append(errs, fmt.Errorf("two systems are named %q", sys.Name))
		}
	}
	if len(o.Systems) == 0 || len(o.Nodes) == 0 {
		errs = append(errs, errors.New("at least one system and one number of nodes is needed"))
	}
	return errors.Join(errs...)
}

func (o *Options) suite() (suite, bool) {
	if o.Suite == Kubernetes {
		return fixedTrials(o.TrialNodes), true
	}
	s, ok := suites[o.Suite]
	return s, ok
}

func (o *Options) chosen(st stage) bool {
	return len(o.Stages) == 0 || slices.Contains(o.Stages, st.name)
}

// Run measures the suite and enters the results into the table, in place of the rows that it had of the same stages.
// A failure is entered too, and the run goes on. When ctx ends, the table has what was measured before.
func Run(ctx context.Context, o Options, t *Table) error {
	if err := o.Validate(); err != nil {
		return err
	}
	if o.Suite == Latency {
		return errors.New("the latency suite has its own report; call RunLatency")
	}
	suite, _ := o.suite()
	systems := slices.DeleteFunc(slices.Clone(o.Systems), func(s System) bool { return suite.braidOnly && s.isEtcd() })
	if len(systems) == 0 {
		return fmt.Errorf("suite %s cannot measure etcd", o.Suite)
	}
	if err := o.describe(ctx, t); err != nil {
		return err
	}
	var errs []error
	for _, nodes := range o.Nodes {
		for _, g := range suite.groups {
			g.stages = slices.DeleteFunc(slices.Clone(g.stages), func(st stage) bool { return !o.chosen(st) })
			if len(g.stages) == 0 || ctx.Err() != nil || g.delayed && !o.canDelay(t) {
				continue
			}
			r := &groupRun{Options: &o, group: g, nodes: nodes, table: t, replaced: map[string]bool{}}
			errs = append(errs, r.run(ctx, systems))
		}
	}
	return errors.Join(append(errs, ctx.Err())...)
}

// canDelay records in the table why the cloud stages cannot run, if so.
func (o *Options) canDelay(t *Table) bool {
	t.Skipped = ""
	if err := delay.Check(); err != nil {
		t.Skipped = "The cloud stages were skipped: " + err.Error() + "."
		o.note(t.Skipped)
	}
	return t.Skipped == ""
}

// describe records the builds and data sizes. Its save finds an unwritable file before any measurement.
func (o *Options) describe(ctx context.Context, t *Table) error {
	builds, commits, changed := map[string]string{}, map[string]string{}, false
	maps.Copy(builds, t.Builds)
	maps.Copy(commits, t.Commits)
	for _, sys := range o.Systems {
		out, err := sys.version(ctx)
		if err != nil {
			return err
		}
		build, _, _ := strings.Cut(out, "\n")
		if sys.Name == Tuned {
			build += fmt.Sprintf(" with %s and %s of timer slack", strings.Join(sys.Env, " "), sys.TimerSlack)
		} else if len(sys.Env) > 0 {
			build += " with " + strings.Join(sys.Env, " ")
		}
		// All builds of a release have the same first line.
		_, commit, _ := strings.Cut(out, "\nGit SHA: ")
		commit, _, _ = strings.Cut(commit, "\n")
		changed = changed || cmp.Or(builds[sys.Name], build) != build || cmp.Or(commits[sys.Name], commit) != commit
		builds[sys.Name], commits[sys.Name] = build, commit
	}
	if suite, _ := o.suite(); suite.data != nil {
		data := suite.data(o.params())
		if t.HasResults() && (changed || t.Data != data) {
			return ErrOtherResults
		}
		t.Data = data
	}
	t.Builds, t.Commits = builds, commits
	t.Machine, t.Date = machine(), today()
	t.Runs = append(slices.DeleteFunc(t.Runs, func(run string) bool { return run == o.Command }), o.Command)
	return o.save(t)
}

func (o *Options) params() params {
	p := params{scale: o.Scale, Sizes: o.Sizes.scaled(o.Scale)}
	if o.Suite == Readme {
		p.ValueSize, p.Duration = readmeValueSize, max(p.Duration, readmeDurationMin)
	}
	return p
}

func (o *Options) save(t *Table) error {
	suite, _ := o.suite()
	t.sort(suite.stageNames())
	return o.keep(t)
}
