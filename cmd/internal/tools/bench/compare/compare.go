package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/delay"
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
	suite := o.stages()
	_, ok := suites[o.Suite]
	if !ok {
		errs = append(errs, fmt.Errorf("there is no suite %q: %s", o.Suite, strings.Join(Suites(), ", ")))
	}
	for _, name := range o.Stages {
		if ok && !slices.ContainsFunc(suite, func(s stage) bool { return s.name == name }) {
			errs = append(errs, fmt.Errorf("suite %s has no stage %q: %s", o.Suite, name, strings.Join(stageNames(suite), ", ")))
		}
	}
	for _, n := range o.Nodes {
		if o.Suite == "capacity" || o.Suite == "leases" || o.Suite == KubeLarge || o.Suite == Latency {
			if n < 1 || n > scaleNodesMax {
				errs = append(errs, fmt.Errorf("a cluster must have 1 to %d nodes, not %d", scaleNodesMax, n))
			}
		} else if n != 1 && n != 3 && n != 5 {
			errs = append(errs, fmt.Errorf("a cluster has 1, 3 or 5 nodes here, not %d", n))
		}
	}
	if o.Suite == KubeLarge {
		large := o.params(0).largeOptions()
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
	if len(suite) > 0 && suite[0].multiOnly && slices.ContainsFunc(o.Systems, func(s System) bool { return s.Name == Single || s.isEtcd() }) {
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

// stages returns those of the suite.
func (o *Options) stages() []stage {
	if o.Suite == Kubernetes {
		return fixedTrials(o.TrialNodes)
	}
	return suites[o.Suite]
}

func stageNames(suite []stage) []string {
	var names []string
	for _, s := range suite {
		names = append(names, s.name)
	}
	return names
}

// StageHelp has a line about each stage of a suite.
func StageHelp(suite string) string {
	text := ""
	for _, s := range suites[suite] {
		text += fmt.Sprintf("  %-20s %s\n", s.name, s.about)
	}
	return text
}

// Run measures the suite and enters the results into the table, in place of the rows that it had
// of the same stages. A failure is entered too, and the run goes on with the next stage. When ctx
// ends, the table has what was measured before.
func Run(ctx context.Context, o Options, t *Table) error {
	if err := o.Validate(); err != nil {
		return err
	}
	if o.Suite == Latency {
		return errors.New("the latency suite has its own report; call RunLatency")
	}
	suite := o.stages()
	defer t.sort(suite)
	if err := o.describe(ctx, t); err != nil {
		return err
	}
	var errs []error
	for _, nodes := range o.Nodes {
		var group []stage
		for i, st := range suite {
			if len(o.Stages) == 0 || slices.Contains(o.Stages, st.name) {
				lacks := o.lacks(t, nodes, st, o.Systems...)
				if lacks {
					group = append(group, st)
				}
				// A finished stage keeps its failures, but may also carry the notice of its group's interruption.
				t.Failures = slices.DeleteFunc(t.Failures, func(f Failure) bool {
					return o.Resume && f.Nodes == nodes && f.Stage == st.name && (lacks || strings.HasPrefix(f.Error, interruptedText))
				})
			}
			last := i == len(suite)-1 || suite[i+1].group != st.group
			if !last || len(group) == 0 {
				continue
			}
			run := o.runTurns
			if st.life == together {
				run = o.runGroup
			}
			if st.delayed && !o.canDelay(t) {
				group = nil
				continue
			}
			if errs = append(errs, run(ctx, nodes, group, t)); ctx.Err() != nil {
				return errors.Join(append(errs, ctx.Err())...)
			}
			group = nil
		}
	}
	return errors.Join(errs...)
}

func (o *Options) rounds(st stage) int {
	if st.once {
		return 1
	}
	return o.Rounds
}

// kept reports whether a resumed run has this round of a stage already.
func (o *Options) kept(t *Table, nodes int, st stage, sys System, round int) bool {
	return o.Resume && t.rounds(nodes, st.name, sys.Name) > round
}

// lacks reports whether one of the systems has a round of the stage to run.
func (o *Options) lacks(t *Table, nodes int, st stage, systems ...System) bool {
	return slices.ContainsFunc(systems, func(sys System) bool { return !o.kept(t, nodes, st, sys, o.rounds(st)-1) })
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

// suiteData describes the sizes of the suites whose results must not be mixed with those of other sizes.
var suiteData = map[string]func(params) string{Summary: params.summaryData, KubeLarge: params.largeData, Ceilings: params.ceilingsData, Failover: params.failoverData,
	Kubernetes: func(p params) string { return p.Trials.String() }}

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
	if describe := suiteData[o.Suite]; describe != nil {
		data := describe(o.params(0))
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

func (o *Options) params(nodes int) params {
	return params{nodes: nodes, scale: o.Scale, Sizes: o.Sizes.scaled(o.Scale)}
}

func (o *Options) save(t *Table) error {
	t.sort(o.stages())
	return o.keep(t)
}

// fail enters an error into the table, unless the run was interrupted.
func (o *Options) fail(ctx context.Context, t *Table, nodes int, stage string, err error) error {
	if err == nil || ctx.Err() != nil {
		return nil
	}
	f := Failure{Nodes: nodes, Stage: stage, Error: strings.Join(strings.Fields(err.Error()), " ")}
	t.Failures = append(t.Failures, f)
	o.note("FAILED: " + f.String())
	return errors.Join(errors.New(f.String()), o.save(t))
}

// newSide starts a new cluster for the group of a stage.
func (o *Options) newSide(ctx context.Context, sys System, nodes int, st stage) (_ *side, err error) {
	o.note(fmt.Sprintf("starting %s, %s", sys.Name, nodesText(nodes)))
	p := o.params(nodes)
	keys := bench.Keys{Size: 16, Space: st.space(p)}
	args := sys.args(keys.Splits(Regions), st.placed)
	if st.flags != nil && !sys.isEtcd() && sys.Name != Single {
		args = st.flags(p)
	}
	configure := func(s *servers) error {
		if o.KeepData {
			s.keep, s.opts.Given.Args = true, true
		}
		if st.delayed {
			return s.addDelays(o.DelayHelper, p.Cloud)
		}
		return nil
	}
	var srv *servers
	if o.KeepData {
		srv, err = o.startIn(ctx, filepath.Join(o.Dir, o.Suite+"-"+clusterName(sys, nodes)), sys, nodes, args, configure)
	} else {
		srv, err = o.startNew(ctx, sys, nodes, args, configure)
	}
	if err != nil {
		return nil, err
	}
	note := func(line string) { o.note("  " + sys.Name + ": " + line) }
	return &side{servers: srv, params: p, space: keys.Space, show: o.Bar.Show, note: note, profiles: o.Profiles}, nil
}

// measure runs one round of a stage on one system.
func (o *Options) measure(ctx context.Context, st stage, s *side, round, rounds int) ([]value, error) {
	title := fmt.Sprintf("%s, %s, round %d of %d, %s", st.name, nodesText(s.nodes), round+1, rounds, s.system.Name)
	if round == 0 { // later rounds take as long as the first
		o.note(title + ": measuring")
	}
	o.Bar.Title(title)
	began := time.Now()
	before := s.readCounter()
	values, err := st.measure(ctx, s)
	reads := s.readCounter().since(before)
	for i := range values {
		values[i].reads = cmp.Or(values[i].reads, reads)
	}
	if err != nil {
		return values, fmt.Errorf("round %d, %s: %w", round+1, s.system.Name, err)
	}
	first := values[0]
	if first.unit == unitCount {
		first.unit = ""
	}
	o.note(fmt.Sprintf("%s (%.0f s): %s: %s %s", title, time.Since(began).Seconds(), first.name, bench.FormatNumber(first.value), first.unit))
	return values, nil
}

// runGroup starts a cluster of each system and runs stages on them.
func (o *Options) runGroup(ctx context.Context, nodes int, stages []stage, t *Table) (err error) {
	var sides []*side
	defer func() {
		o.Bar.Clear()
		for _, s := range sides {
			err = errors.Join(err, s.stop())
		}
	}()
	for _, sys := range o.Systems {
		s, err := o.newSide(ctx, sys, nodes, stages[0])
		if err != nil {
			return o.fail(ctx, t, nodes, stages[0].name, err)
		}
		sides = append(sides, s)
	}
	for _, st := range stages {
		if ctx.Err() == nil {
			err = errors.Join(err, o.fail(ctx, t, nodes, st.name, o.runStage(ctx, st, sides, t)))
		}
	}
	return err
}

// runStage lets the systems take rounds in turn; who begins changes from round to round.
func (o *Options) runStage(ctx context.Context, st stage, sides []*side, t *Table) error {
	nodes := sides[0].nodes
	if st.prepare != nil {
		for _, s := range sides {
			o.Bar.Title(fmt.Sprintf("%s, %s, %s", st.name, nodesText(nodes), s.system.Name))
			if err := st.prepare(ctx, s); err != nil {
				return fmt.Errorf("%s: %w", s.system.Name, err)
			}
		}
	}
	rounds := o.rounds(st)
	for round := range rounds {
		values := make([][]value, len(sides))
		for i := range sides {
			at := (i + round) % len(sides)
			if o.kept(t, nodes, st, sides[at].system, round) {
				continue
			}
			var err error
			if values[at], err = o.measure(ctx, st, sides[at], round, rounds); err != nil {
				return err
			}
		}
		if round == 0 && !o.Resume {
			t.drop(nodes, st.name) // and not before: an interrupted stage leaves what there was
		}
		// Whole rounds only, so that values of the same round stand side by side.
		for i, s := range sides {
			for _, v := range values[i] {
				t.add(nodes, st.name, s.system.Name, v)
			}
		}
		if err := o.save(t); err != nil {
			return err
		}
	}
	return nil
}

// machine says in a line where the numbers come from.
func machine() string {
	model := runtime.GOARCH
	if info, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range strings.Lines(string(info)) {
			if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
				model = strings.TrimSpace(value)
				break
			}
		}
	}
	return fmt.Sprintf("%d cores (%s), servers and clients on the same machine", runtime.NumCPU(), model)
}
