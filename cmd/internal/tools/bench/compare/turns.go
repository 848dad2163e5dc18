package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"braid/cmd/internal/tools/bench"
)

// lifecycle says how the clusters of a group of stages share the machine.
type lifecycle int

const (
	// together: all clusters run, and alternate within each stage.
	together lifecycle = iota
	// alternating: all clusters run, and take turns at each stage of each round. The figures of a ratio are then close
	// in time, and the caches are as the earlier stages left them.
	alternating
	// resumed: one cluster runs at a time. It is restarted for a turn at all stages in each round.
	resumed
	// fresh: one cluster runs at a time, a new one for each turn.
	fresh
)

const interruptedText = "this and the following stages were interrupted"

// longSettle multiplies the wait for background work that would otherwise fall into another system's turn.
const longSettle = 4

// turn is what a cluster's stages share within one round.
type turn struct {
	restart      time.Duration // zero if there was none
	restartReads deviceReads
	// deviceBytes were written by the saturated stages, which put payloadBytes.
	deviceBytes, payloadBytes int64
	deviceErr                 error
}

// turns runs a group of stages on one cluster at a time.
type turns struct {
	*Options
	nodes    int
	stages   []stage
	table    *Table
	sides    map[string]*side // prepared clusters; alternating ones are running
	replaced map[string]bool  // stages whose earlier rows were dropped
	err      error
}

func (o *Options) runTurns(ctx context.Context, nodes int, stages []stage, t *Table) error {
	r := &turns{Options: o, nodes: nodes, stages: stages, table: t, sides: map[string]*side{}, replaced: map[string]bool{}}
	first := stages[0]
	systems := slices.DeleteFunc(slices.Clone(o.Systems), func(s System) bool { return first.braidOnly && s.isEtcd() })
	if len(systems) == 0 {
		return fmt.Errorf("stage %s cannot measure etcd", first.name)
	}
	systems = slices.DeleteFunc(systems, func(sys System) bool {
		return !slices.ContainsFunc(stages, func(st stage) bool { return o.lacks(t, nodes, st, sys) })
	})
	if first.prepare != nil {
		systems = slices.DeleteFunc(systems, func(sys System) bool {
			err := r.prepare(ctx, sys)
			r.enter(ctx, first, sys, nil, err)
			return err != nil
		})
	}
	r.runRounds(ctx, systems, r.take)
	o.Bar.Clear()
	for _, s := range r.sides {
		r.err = errors.Join(r.err, s.stop())
	}
	return r.err
}

// runRounds calls take for each turn. Another system begins each round. The stages that need a restart have their
// rounds last, so that the others never find the caches emptied.
func (r *turns) runRounds(ctx context.Context, systems []System, take func(context.Context, System, []stage, int) error) {
	first, rounds := r.stages[0], r.rounds(r.stages[0])
	perTurn := len(r.stages)
	if first.life == alternating {
		perTurn = 1
	}
	for _, restarted := range []bool{false, true} {
		phase := slices.DeleteFunc(slices.Clone(r.stages), func(st stage) bool { return st.restarted != restarted })
		for round := range rounds {
			for _, s := range r.sides {
				s.turn = turn{}
			}
			for stages := range slices.Chunk(phase, perTurn) {
				for i := 0; i < len(systems) && ctx.Err() == nil; i++ {
					sys := systems[(i+round)%len(systems)]
					r.enter(ctx, stages[0], sys, nil, take(ctx, sys, stages, round))
				}
			}
			if ctx.Err() != nil && len(r.replaced) > 0 {
				r.enter(context.WithoutCancel(ctx), first, System{}, nil, fmt.Errorf("%s in round %d of %d", interruptedText, round+1, rounds))
				return
			}
		}
	}
}

// prepare creates and fills an alternating cluster.
func (r *turns) prepare(ctx context.Context, sys System) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	r.note("preparing " + sys.Name)
	r.Bar.Title(sys.Name)
	s, err := r.newSide(ctx, sys, r.nodes, r.stages[0])
	if err != nil {
		return err
	}
	if err := r.stages[0].prepare(ctx, s); err != nil {
		s.noteLogs(ctx)
		return errors.Join(fmt.Errorf("failed to prepare %s: %w", sys.Name, err), s.stop())
	}
	for _, other := range r.sides {
		s.others, other.others = append(s.others, other), append(other.others, s)
	}
	r.sides[sys.Name] = s
	return nil
}

// take gives a system its turn. It returns only errors from starting and stopping the cluster.
func (r *turns) take(ctx context.Context, sys System, stages []stage, round int) (err error) {
	stages = slices.DeleteFunc(slices.Clone(stages), func(st stage) bool { return r.kept(r.table, r.nodes, st, sys, round) })
	if len(stages) == 0 {
		return nil
	}
	s := r.sides[sys.Name]
	if s == nil {
		if s, err = r.newSide(ctx, sys, r.nodes, r.stages[0]); err != nil {
			return err
		}
	} else if err := s.beginTurn(ctx, stages[0]); err != nil {
		s.noteLogs(ctx)
		return errors.Join(err, s.kill())
	}
	for _, st := range stages {
		if ctx.Err() != nil {
			break
		}
		values, err := r.measure(ctx, st, s, round, r.rounds(st))
		if r.enter(ctx, st, sys, values, err); err != nil {
			s.noteLogs(ctx)
		}
	}
	switch r.stages[0].life {
	case fresh:
		return s.stop()
	case alternating:
		return nil
	}
	r.sides[sys.Name] = s
	return s.kill()
}

// enter saves a stage's values and its error. A long stage may have both.
func (r *turns) enter(ctx context.Context, st stage, sys System, values []value, err error) {
	if len(values) == 0 && (err == nil || ctx.Err() != nil) {
		return
	}
	if !r.replaced[st.name] {
		if r.replaced[st.name] = true; !r.Resume {
			r.table.drop(r.nodes, st.name)
		}
	}
	for _, v := range values {
		r.table.add(r.nodes, st.name, sys.Name, v)
	}
	r.err = errors.Join(r.err, r.fail(ctx, r.table, r.nodes, st.name, err), r.save(r.table))
}

// noteLogs shows the end of each node's log, which is deleted with the cluster.
func (s *side) noteLogs(ctx context.Context) {
	const tailBytes = 2000
	for _, n := range s.state.Nodes {
		if log, err := os.ReadFile(filepath.Join(s.dir, n.Log)); err == nil && ctx.Err() == nil {
			s.note(fmt.Sprintf("end of the log of %s:\n%s", n.Name, log[max(len(log)-tailBytes, 0):]))
		}
	}
}

// beginTurn waits for the other clusters' background work, and restarts this one if the stage needs that.
func (s *side) beginTurn(ctx context.Context, st stage) error {
	if st.passive && !st.restarted {
		return nil
	}
	if len(s.others) > 0 {
		if err := s.awaitIdle(ctx, longSettle*s.Settle, len(s.others), func() (time.Duration, error) { return s.othersCPU(), nil }); err != nil {
			return err
		}
	}
	began := time.Now()
	if err := s.readFiles(ctx); err != nil {
		return err
	}
	if took := time.Since(began); took >= time.Second {
		s.note(fmt.Sprintf("files read in %.1f s", took.Seconds()))
	}
	if st.life == alternating && (!st.restarted || s.turn.restart > 0) {
		return nil
	}
	err := s.kill()
	if err != nil {
		return err
	}
	before := readCounter{s.endedReads, time.Now()}
	if s.turn.restart, err = s.restart(ctx); err != nil {
		return err
	}
	s.turn.restartReads = s.readCounter().since(before)
	return s.settle(ctx, s.Settle)
}

// othersCPU is the CPU time of the other clusters. It omits a node that has failed, which its own turn reports.
func (s *side) othersCPU() (sum time.Duration) {
	for _, other := range s.others {
		for _, n := range other.state.Nodes {
			if cpu, err := processCPU(n.Process.PID); err == nil {
				sum += cpu
			}
		}
	}
	return sum
}

// countDeviceBytes adds what the device writes during work to the turn. Without a device counter,
// only the stage that reports it fails.
func (s *side) countDeviceBytes(work func() error) error {
	dev, errDevice := deviceOf(s.dir)
	before, errBefore := dev.written()
	err := work()
	after, errAfter := dev.written()
	s.turn.deviceBytes += after - before
	s.turn.deviceErr = cmp.Or(s.turn.deviceErr, errDevice, errBefore, errAfter)
	return err
}

// settle waits, for at most limit, until the servers have finished background work such as LSM compaction.
func (s *side) settle(ctx context.Context, limit time.Duration) error {
	return s.awaitIdle(ctx, limit, 1, func() (time.Duration, error) {
		u, err := s.processUsage(ctx)
		return u.cpu, err
	})
}

func (s *side) awaitIdle(ctx context.Context, limit time.Duration, clusters int, cpu func() (time.Duration, error)) error {
	const interval, idle = 300 * time.Millisecond, 40 * time.Millisecond
	last := -time.Hour
	for end := time.Now().Add(limit); time.Now().Before(end); {
		used, err := cpu()
		if err != nil || used-last <= time.Duration(clusters)*idle {
			return err
		}
		last = used
		if err := bench.Pause(ctx, interval); err != nil {
			return err
		}
	}
	s.note(fmt.Sprintf("not idle after %s; continuing", limit))
	return nil
}

// cachedFiles lists what a cluster reads through the page cache. That includes etcd's WAL, all of which it reads
// at a restart. Braid reads its own from the device.
func (s *servers) cachedFiles() (paths []string, err error) {
	err = filepath.WalkDir(s.dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			paths = append(paths, path)
		} else if err == nil && d.IsDir() && d.Name() == "wal" && !s.system.isEtcd() {
			return fs.SkipDir
		} else if errors.Is(err, fs.ErrNotExist) && path != s.dir {
			return nil
		}
		return err
	})
	return paths, err
}

// readFiles brings a cluster's files back into the page cache. Other systems' turns displace them, and some virtual
// machines evict idle pages within a minute. A running cluster may delete files meanwhile.
func (s *servers) readFiles(ctx context.Context) error {
	paths, err := s.cachedFiles()
	if err != nil {
		return err
	}
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	return bench.Each(ctx, 8, int64(len(paths)), func(ctx context.Context, _ int, n int64) error {
		f, err := os.Open(paths[n])
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		defer f.Close()
		// Sendfile copies nothing, so cached files take almost no time.
		for sent := 1; sent != 0 && ctx.Err() == nil; {
			if sent, err = syscall.Sendfile(int(null.Fd()), int(f.Fd()), nil, 16*mib); err != nil && err != syscall.EINTR {
				return fmt.Errorf("failed to read %s: %w", paths[n], err)
			}
		}
		return nil
	})
}
