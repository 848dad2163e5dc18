package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"golang.org/x/sync/semaphore"

	"braid/cmd/tests/netns"
)

// slotSize is the number of namespaces for one cluster: its nodes, and a member that is added.
const slotSize = nodesMax + 1

// matrix measures some cells on some systems.
type matrix struct {
	cells   []cell
	systems []system
	// nodes bounds the nodes that run at the same time, because a shortage of CPU would be measured as pauses.
	nodes int
	// lazy measures the build under test first, and the controls only where they can change the verdict.
	lazy bool
	dir  string
	// progress gets a cell's outcome whenever it has new results, and the outcomes of all cells that have any.
	// Its calls do not overlap.
	progress func(changed outcome, all []outcome) error

	mu      sync.Mutex
	results map[resultKey]*result
}

type resultKey struct{ cell, system string }

// job is systems that are measured in one cell at the same time.
type job struct {
	cell    cell
	systems []system
}

func (j job) nodes() int { return j.cell.shape.nodes * len(j.systems) }

func (m *matrix) record(cell string, r *result) {
	if m.results == nil {
		m.results = map[resultKey]*result{}
	}
	m.results[resultKey{cell, r.System}] = r
}

// reuse takes over the complete results that the same binaries had in an earlier run. That includes the cells in which
// the build under test was worse, or a regression that shows only in some runs would end as a pass.
func (m *matrix) reuse(earlier []outcome) {
	for _, o := range earlier {
		for _, r := range o.results() {
			for _, s := range m.systems {
				if r.Digest == s.digest && r.Error == "" && (r == o.Braid) == (s.name == underTest) {
					renamed := *r
					renamed.System = s.name
					m.record(o.Cell, &renamed)
				}
			}
		}
	}
}

// pending returns the measurements that are missing. A lazy matrix has more once those are done.
func (m *matrix) pending() (jobs []job) {
	for _, c := range m.cells {
		missing := slices.DeleteFunc(slices.Clone(m.systems), func(s system) bool { return m.results[resultKey{c.name(), s.name}] != nil })
		braid, tested := m.results[resultKey{c.name(), underTest}], slices.IndexFunc(missing, func(s system) bool { return s.name == underTest })
		switch {
		case len(missing) == 0:
		case m.lazy && tested >= 0:
			jobs = append(jobs, job{c, missing[tested : tested+1]})
		case m.lazy && braid != nil && (braid.Error != "" || c.flawless(braid)):
		default:
			jobs = append(jobs, job{c, missing})
		}
	}
	// A large job that waits for room would hold up the small ones behind it.
	slices.SortStableFunc(jobs, func(a, b job) int { return cmp.Compare(b.nodes(), a.nodes()) })
	return jobs
}

func (m *matrix) outcome(c cell) outcome {
	var releases []*result
	complete := true
	for _, s := range m.systems {
		r := m.results[resultKey{c.name(), s.name}]
		complete = complete && r != nil
		if r != nil && s.name != underTest && s.name != etcd {
			releases = append(releases, r)
		}
	}
	return judge(c, complete, m.results[resultKey{c.name(), underTest}], m.results[resultKey{c.name(), etcd}], releases...)
}

// outcomes returns those of the cells that have any result, in their order.
func (m *matrix) outcomes() (all []outcome) {
	for _, c := range m.cells {
		if o := m.outcome(c); len(o.results()) > 0 {
			all = append(all, o)
		}
	}
	return all
}

// run measures what is missing. If ctx ends, it returns what has finished.
func (m *matrix) run(ctx context.Context) ([]outcome, error) {
	slots := min(max(m.nodes/nodesMin, len(m.systems)), len(m.cells)*len(m.systems))
	net, err := netns.New(slots * slotSize)
	if err != nil {
		return nil, err
	}
	for jobs := m.pending(); len(jobs) > 0 && err == nil; jobs = m.pending() {
		err = m.runJobs(ctx, jobs, net, slots)
	}
	return m.outcomes(), errors.Join(err, net.Close())
}

func (m *matrix) runJobs(ctx context.Context, jobs []job, net *netns.Net, slots int) error {
	free := make(chan int, slots) // the first namespace of each unused slot
	for slot := range slots {
		free <- slot * slotSize
	}
	room := semaphore.NewWeighted(int64(m.nodes))
	errs := make([]error, len(jobs))
	var running sync.WaitGroup
	for i, j := range jobs {
		weight := int64(min(j.nodes(), m.nodes)) // a job above the limit runs alone
		err := room.Acquire(ctx, weight)
		if err != nil {
			break // ctx has ended
		}
		var firsts []int
		for range j.systems {
			firsts = append(firsts, <-free)
		}
		running.Go(func() {
			results := j.cell.run(ctx, j.systems, net, firsts, m.dir)
			for _, first := range firsts {
				free <- first
			}
			room.Release(weight)
			if ctx.Err() == nil {
				errs[i] = m.finish(j.cell, results)
			}
		})
	}
	running.Wait()
	return errors.Join(append(errs, ctx.Err())...)
}

func (m *matrix) finish(c cell, results []*result) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range results {
		m.record(c.name(), r)
	}
	return m.progress(m.outcome(c), m.outcomes())
}
