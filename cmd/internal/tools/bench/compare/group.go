package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"braid/cmd/internal/tools/bench"
)

const interruptedText = "this and the following stages were interrupted"

// groupRun measures a group of stages at one cluster size, and enters the results into a table.
type groupRun struct {
	*Options
	group
	nodes    int
	table    *Table
	replaced map[string]bool // stages that have entered something
}

func (r *groupRun) run(ctx context.Context, systems []System) error {
	p := r.plan(systems)
	if r.Resume {
		r.forgetFailures(p)
	}
	err := p.run(ctx, &r.Driver)
	if ctx.Err() != nil && len(r.replaced) > 0 {
		r.table.Failures = append(r.table.Failures, Failure{Nodes: r.nodes, Stage: r.stages[0].name, Error: interruptedText})
	}
	return errors.Join(err, r.save(r.table))
}

func (r *groupRun) plan(systems []System) plan[*side] {
	p := plan[*side]{life: r.life, rounds: r.Rounds, phases: make([][]task[*side], 2), configure: r.configure, prepare: r.prepareSide, failed: r.enterFailure}
	if r.once {
		p.rounds = 1
	}
	if r.KeepData {
		p.keepAs = r.Suite
	}
	for _, sys := range systems {
		p.clusters = append(p.clusters, clusterID{sys, r.nodes + r.extraNodes})
	}
	for _, st := range r.stages {
		phase := 0
		if st.late || st.restarted {
			phase = 1
		}
		p.phases[phase] = append(p.phases[phase], task[*side]{
			name: st.name,
			skip: func(c clusterID, round int) bool {
				return r.Resume && r.table.rounds(r.nodes, st.name, c.system.Name) > round
			},
			measure: func(ctx context.Context, s *side, round int) error { return r.measure(ctx, st, s, round, p.rounds) },
		})
	}
	return p
}

// forgetFailures drops those of the stages that a resumed run goes on with, and the notice of its interruption.
func (r *groupRun) forgetFailures(p plan[*side]) {
	for _, t := range slices.Concat(p.phases...) {
		unfinished := slices.ContainsFunc(p.clusters, func(c clusterID) bool { return t.needed(c, p.rounds-1) })
		r.table.Failures = slices.DeleteFunc(r.table.Failures, func(f Failure) bool {
			return f.Nodes == r.nodes && f.Stage == t.name && (unfinished || strings.HasPrefix(f.Error, interruptedText))
		})
	}
}

func (r *groupRun) configure(s *servers) error {
	p := r.params()
	flags := evenRegions(r.keys(p), p.Regions)
	if r.flags != nil {
		flags = r.flags(p)
	}
	s.opts.Args = s.system.flags(flags)
	if r.delayed {
		return s.addDelays(r.DelayHelper, p.Cloud)
	}
	return nil
}

func (r *groupRun) prepareSide(ctx context.Context, srv *servers) (*side, error) {
	p := r.params()
	s := &side{servers: srv, params: p, space: r.keys(p), profiles: r.Profiles}
	if r.prepare == nil {
		return s, nil
	}
	return s, r.prepare(ctx, s)
}

// measure runs one round of a stage on one system. A long stage may have values as well as an error.
func (r *groupRun) measure(ctx context.Context, st stage, s *side, round, rounds int) error {
	if r.life == together {
		if err := s.beginTurn(ctx, st, round); err != nil {
			return err
		}
	}
	title := fmt.Sprintf("%s, %s, round %d of %d, %s", st.name, nodesText(s.nodes), round+1, rounds, s.system.Name)
	if round == 0 { // later rounds take as long as the first
		r.note(title + ": measuring")
	}
	began, before := time.Now(), s.readCounter()
	values, err := st.measure(ctx, s)
	if len(values) == 0 {
		return err
	}
	reads := s.readCounter().since(before)
	r.replace(st.name)
	for _, v := range values {
		v.reads = cmp.Or(v.reads, reads)
		r.table.add(r.nodes, st.name, s.system.Name, v)
	}
	first := values[0]
	if first.unit == unitCount {
		first.unit = ""
	}
	r.note(fmt.Sprintf("%s (%.0f s): %s: %s %s", title, time.Since(began).Seconds(), first.name, bench.FormatNumber(first.value), first.unit))
	return errors.Join(err, r.save(r.table))
}

// replace drops a stage's earlier results when it has the first new one, so that an interruption before that keeps them.
func (r *groupRun) replace(stage string) {
	if !r.replaced[stage] && !r.Resume {
		r.table.drop(r.nodes, stage)
	}
	r.replaced[stage] = true
}

func (r *groupRun) enterFailure(c clusterID, stage string, err error) error {
	r.replace(stage)
	text := strings.Join(strings.Fields(c.system.Name+": "+err.Error()), " ")
	r.table.Failures = append(r.table.Failures, Failure{Nodes: r.nodes, Stage: stage, Error: text})
	return r.save(r.table)
}
