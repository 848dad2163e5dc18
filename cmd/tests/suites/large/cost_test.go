package large

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// cost is the work of nodes in a period. The noise is how far other work may have falsified a value.
type cost struct{ cpuSeconds, cpuNoise, bytesRead, readNoise, seconds float64 }

// cpuPer returns the CPU time of each of so many keys or requests.
func (c cost) cpuPer(name string, count int64, growthMax float64) figure {
	factor := float64(time.Second/time.Microsecond) / float64(count)
	return figure{Name: name, Unit: "µs", Value: c.cpuSeconds * factor, Noise: c.cpuNoise * factor, GrowthMax: growthMax}
}

// measure returns what some nodes do during work. A node that work starts counts from its start.
func (s *stage) measure(nodes func() []*proc.Node, work func()) (total cost) {
	sample := func(n *proc.Node) cost {
		return cost{cpuSeconds: tc.Value(n.CPU())(s.t).Seconds(), bytesRead: float64(tc.Value(n.BytesRead())(s.t))}
	}
	s.checkNodes()
	before := map[int]cost{}
	for _, n := range nodes() {
		before[n.PID()] = sample(n)
	}
	began := time.Now()
	work()
	total.seconds = time.Since(began).Seconds()
	s.checkNodes()
	for _, n := range nodes() {
		now := sample(n)
		total.cpuSeconds += now.cpuSeconds - before[n.PID()].cpuSeconds
		total.bytesRead += now.bytesRead - before[n.PID()].bytesRead
	}
	return total
}

// meter measures work without the cost of the checked load and of idle nodes. That cost would inflate the figures of
// a small run, and so hide growth.
type meter struct {
	s     *stage
	nodes func() []*proc.Node
	idle  cost // per second
}

// newMeter takes the quietest of a few seconds for the idle cost, and its distance from the median for the noise.
func (s *stage) newMeter(nodes func() []*proc.Node) meter {
	const samples = 5
	var cpu, read []float64
	for range samples {
		c := s.measure(nodes, func() { tc.Must(s.t, proc.Wait(s.ctx, time.Second)) })
		cpu = append(cpu, c.cpuSeconds/c.seconds)
		read = append(read, c.bytesRead/c.seconds)
	}
	slices.Sort(cpu)
	return meter{s, nodes, cost{cpuSeconds: cpu[0], cpuNoise: cpu[samples/2] - cpu[0], bytesRead: slices.Min(read)}}
}

// clusterMeter measures all nodes. They may still be busy with an earlier stage, and subtracting that work could hide
// a cost. So the idle cost is the lowest that the run has seen with as many nodes, and the excess counts as noise.
func (s *stage) clusterMeter() meter {
	m := s.newMeter(s.c.Running)
	if lowest, seen := s.state.IdleCores[len(s.c.Nodes)]; seen && lowest < m.idle.cpuSeconds {
		m.idle.cpuNoise += m.idle.cpuSeconds - lowest
		m.idle.cpuSeconds = lowest
	}
	s.state.IdleCores[len(s.c.Nodes)] = m.idle.cpuSeconds
	return m
}

func (m meter) measure(work func()) cost {
	c := m.s.measure(m.nodes, work)
	c.cpuSeconds = max(0, c.cpuSeconds-m.idle.cpuSeconds*c.seconds)
	c.cpuNoise = m.idle.cpuNoise * c.seconds
	c.bytesRead = max(0, c.bytesRead-m.idle.bytesRead*c.seconds)
	c.readNoise = m.idle.bytesRead * c.seconds // idle reads come in bursts
	return c
}

// notePerKey records the cost of a bulk operation.
func (s *stage) notePerKey(name string, c cost, keys int64) {
	s.note(name+", time", c.seconds, "s")
	s.add(c.cpuPer(name+", CPU per key", keys, keyGrowthMax))
}

// quietTime without a move or an LSM compaction counts as settled. The scheduler and the engine's background work
// pause for less between two steps.
const quietTime = 20 * time.Second

func (s *stage) sumMetric(ctx context.Context, series string) (sum float64) {
	for _, n := range s.c.Nodes {
		sum += tc.Value(tc.Metric(ctx, n.ClientURL(), series))(s.t)
	}
	return sum
}

// settle waits until the scheduler and the engines have been idle for quietTime.
func (s *stage) settle() {
	// The load causes a small LSM compaction now and then.
	const compactedBytesMax = 4 * mib
	var compacted float64
	since := time.Now()
	s.await("settling", func(ctx context.Context) error {
		if time.Since(s.regionsListed) > quietTime {
			s.rememberRegions()
		}
		if s.scheduler.poll(s.c) { // scrapes of all members would take CPU from the moves
			since = time.Now()
			return fmt.Errorf("the scheduler has started %d operators", s.scheduler.started)
		}
		if sum := s.sumMetric(ctx, "braid_mvcc_engine_compacted_bytes_total"); sum > compacted+compactedBytesMax {
			compacted, since = sum, time.Now()
			return fmt.Errorf("the engines have rewritten %.0f MiB", sum/mib)
		}
		if left := s.sumMetric(ctx, "braid_mvcc_engine_unseparated_bytes"); left > 0 {
			return fmt.Errorf("%.1f MiB of received tables have yet to be rewritten", left/mib)
		}
		if time.Since(since) < quietTime {
			return errors.New("idle, but not for long enough")
		}
		return nil
	})
}
