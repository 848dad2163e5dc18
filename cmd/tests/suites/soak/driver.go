package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/history"
	"braid/cmd/tests/proc"
)

// writesMin is how many checked writes must succeed before a fault, and again after it.
const writesMin = 20

// driver runs windows of checked traffic on one cluster, each through one fault. A soak has many, and a round has one.
type driver struct {
	options
	fault.Runner
	tally    tally
	failures atomic.Int64
}

// window is what a soak or a round adds to the driver's steps.
type window interface {
	// beforeFault and afterFault run beside the traffic.
	beforeFault(context.Context, control.Leaders) error
	afterFault(context.Context) error
	// check runs after the traffic has stopped, and compares the calls with the server's history.
	check(context.Context, []*history.Op) (h *history.History, violations []string, err error)
}

// tally counts what windows have checked.
type tally struct {
	calls, writes, violations int
	// unknown writes were not acknowledged. Spread ones were, and changed several regions.
	unknown, spread int
}

func (t *tally) count(ops []*history.Op) {
	t.calls += len(ops)
	for _, op := range ops {
		if !op.IsWrite() {
			continue
		}
		t.writes++
		if !op.OK() {
			t.unknown++
		} else if op.Wrote() && op.Regions() > 1 {
			t.spread++
		}
	}
}

func (t *tally) add(other tally) {
	t.calls += other.calls
	t.writes += other.writes
	t.violations += other.violations
	t.unknown += other.unknown
	t.spread += other.spread
}

func (t tally) String() string {
	return fmt.Sprintf("%d calls checked, %d writes (%d over several regions, %d unacknowledged), %d violations",
		t.calls, t.writes, t.spread, t.unknown, t.violations)
}

// adopt makes a cluster that has not started the target of the faults.
func (d *driver) adopt(cluster *proc.Cluster) {
	d.Cluster = cluster
	d.Rand = rand.New(rand.NewPCG(d.seed, 1))
	d.Control = control.Braid{Cluster: cluster}
	if d.etcd {
		d.Control = control.Etcd{Cluster: cluster}
	}
}

func (d *driver) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, d.patience)
	defer cancel()
	return d.Cluster.Start(ctx)
}

// close ends the nodes and releases whatever was set up for them. keepData copies the volumes, which are in memory.
func (d *driver) close(keepData bool) (err error) {
	if d.Cluster != nil {
		err = d.Cluster.Kill()
	}
	for _, disk := range d.Disks {
		err = errors.Join(err, disk.Unmount())
	}
	for i, volume := range d.Volumes {
		if keepData {
			err = errors.Join(err, os.CopyFS(d.Cluster.Nodes[i].Dir, os.DirFS(volume.Dir)))
		}
		err = errors.Join(err, volume.Unmount())
	}
	if d.Net != nil {
		err = errors.Join(err, d.Net.Close())
	}
	return err
}

// fail records a failure that does not keep the run from continuing.
func (d *driver) fail(err error) {
	d.failures.Add(1)
	log.Printf("FAILURE: %.2000s", err)
}

// drive runs traffic through one fault and checks it. A history with violations is saved under the window's name.
func (d *driver) drive(ctx context.Context, name string, kind fault.Kind, traffic *history.Traffic, w window) error {
	if err := traffic.Start(ctx); err != nil {
		return err
	}
	defer traffic.Stop()
	if err := d.awaitWrites(ctx, traffic, writesMin); err != nil {
		return err
	}
	leaders, err := d.Find(ctx)
	if err != nil {
		return err
	}
	if err := w.beforeFault(ctx, leaders); err != nil {
		return err
	}
	if err := d.inject(ctx, kind, leaders); err != nil {
		return err
	}
	if err := w.afterFault(ctx); err != nil {
		return fmt.Errorf("after %q: %w", kind, err)
	}
	if err := d.awaitWrites(ctx, traffic, writesMin); err != nil {
		return err
	}
	traffic.Stop()

	h, violations, err := w.check(ctx, traffic.Ops())
	if err != nil {
		return err
	}
	d.tally.count(traffic.Ops())
	d.tally.violations += len(violations)
	if len(violations) == 0 {
		return nil
	}
	for _, v := range violations {
		d.fail(fmt.Errorf("%s: %s", name, v))
	}
	return h.Save(filepath.Join(d.dir, name+".jsonl"))
}

// inject causes and repairs a fault. The run outlasts a failure of that only if all nodes still run.
func (d *driver) inject(ctx context.Context, kind fault.Kind, leaders control.Leaders) error {
	faultCtx, cancel := context.WithTimeout(ctx, d.Down+d.patience)
	defer cancel()
	err := d.Inject(faultCtx, kind, leaders)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", kind, err)
	}
	if exited := d.checkRunning(); exited != nil {
		return errors.Join(err, exited)
	}
	if err != nil {
		d.fail(err)
	}
	return nil
}

func (d *driver) checkRunning() (err error) {
	for _, n := range d.Cluster.Nodes {
		err = errors.Join(err, n.CheckRunning())
	}
	return err
}

// verdict judges a run that ended with err, while its nodes still run.
func (d *driver) verdict(err error) error {
	if err == nil && d.tally.spread == 0 {
		err = errors.New("no write over several regions was acknowledged")
	}
	err = errors.Join(err, d.checkRunning())
	for _, n := range d.Cluster.Nodes {
		err = errors.Join(err, checkLog(n))
	}
	if n := d.failures.Load(); n > 0 {
		err = errors.Join(err, fmt.Errorf("%d failures are listed above", n))
	}
	return err
}

// checkLog is needed because a node repairs a diverged replica without exiting.
func checkLog(n *proc.Node) error {
	log, err := os.ReadFile(n.LogPath())
	for line := range strings.Lines(string(log)) {
		if strings.Contains(line, "replica hashes differ") || strings.HasPrefix(line, "panic: ") {
			return fmt.Errorf("%s logged: %s", n.Name, line)
		}
	}
	return err
}

func (d *driver) awaitWrites(ctx context.Context, traffic *history.Traffic, more int64) error {
	want := traffic.Acked() + more
	return d.await(ctx, "checked writes to succeed", func() bool { return traffic.Acked() >= want })
}

func (d *driver) await(ctx context.Context, what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, d.patience)
	defer cancel()
	if err := proc.Poll(ctx, 50*time.Millisecond, func() (bool, error) { return done(), nil }); err != nil {
		return fmt.Errorf("waiting for %s: %w", what, err)
	}
	return nil
}
