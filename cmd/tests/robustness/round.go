package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/history"
	"braid/cmd/tests/proc"
)

// faults in the order in which rounds take them.
var faults = []fault.Kind{
	fault.KillLeader, fault.StopOracle, fault.Transfers, fault.KillOracle, fault.StopLeader, fault.KillAny, fault.KillAll, fault.StopAny,
}

// powerCuts need root, so only -power-cuts selects them.
var powerCuts = []fault.Kind{fault.PowerCutElections, fault.PowerCutElections, fault.PowerCutWrites}

// Round times.
const (
	readyTimeout = 2 * time.Minute
	beforeFault  = 2500 * time.Millisecond
	downTime     = 2500 * time.Millisecond // longer than an election
	afterFault   = 2 * time.Second
	readTimeout  = 2 * time.Minute
	windowsMax   = 4 // of beforeFault, to reach ackedMin
)

// ackedMin is the acknowledged writes per second a cluster must reach before its fault: a slow
// round proves little, so it does not count.
const ackedMin = 100

// RoundConfig says how to run a round.
type RoundConfig struct {
	Bin     string
	Regions bool // braid with regions, false: etcd
	Seed    uint64
	Fault   fault.Kind
	Dir     string // for data, logs and the history; kept when the round fails
	Plant   history.Plant
	Args    []string
	// AnySpeed waits for a number of writes before the fault, instead of requiring a rate.
	AnySpeed bool
}

// splits says that the regions are split in the midst of traffic and fault: in every other round.
func (cfg *RoundConfig) splits() bool { return cfg.Regions && cfg.Seed%2 == 1 }

// RoundResult is what a round shows.
type RoundResult struct {
	Ops, Writes, Unknown int
	Spread               int     // acknowledged writes over several regions
	Splits               int     // of regions
	AckedPerSecond       float64 // before the fault
	Revisions            int64
	Changed              []string // groups that changed leader or term
	Compacted            int64
	CheckTime            time.Duration
	Violations           []string // by checker
}

// round is a running round.
type round struct {
	cfg     RoundConfig
	rng     *rand.Rand
	cluster *proc.Cluster
	disks   []*proc.Disk
	mover   control.Mover
	traffic *history.Traffic
	past    *history.Past
	result  *RoundResult
}

// RunRound starts three nodes on empty data, runs traffic through a fault, stops, reads the past
// and checks. An error means the round could not be run; violations are in the result.
func RunRound(ctx context.Context, cfg RoundConfig) (result *RoundResult, err error) {
	args := slices.Clone(cfg.Args)
	if cfg.Regions {
		first := history.SplitKeys
		if cfg.splits() {
			first = history.SplitKeys[:1]
		}
		args = append(args, "--region-split-keys="+strings.Join(first, ","), control.Begin(cfg.Seed))
	}
	cluster, err := proc.NewCluster(cfg.Bin, cfg.Dir, 3, args...)
	if err != nil {
		return nil, err
	}
	r := &round{cfg: cfg, rng: rand.New(rand.NewPCG(cfg.Seed, 1)), cluster: cluster, result: &RoundResult{}}
	r.mover = control.Mover{Control: control.Etcd{Cluster: cluster}, Cluster: cluster, Rand: r.rng}
	if cfg.Regions {
		r.mover.Control = control.Braid{Cluster: cluster}
	}
	defer func() {
		err = errors.Join(err, cluster.Kill())
		for _, disk := range r.disks {
			err = errors.Join(err, disk.Unmount())
		}
	}()
	if cfg.Fault.CutsPower() {
		for _, n := range cluster.Nodes {
			disk, err := proc.NewDisk(n.Dir)
			if err != nil {
				return nil, err
			}
			r.disks = append(r.disks, disk)
			n.Data = filepath.Join(disk.Dir, "data")
		}
	}
	startCtx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := cluster.Start(startCtx); err != nil {
		return nil, err
	}
	h, err := r.run(ctx)
	if err != nil {
		return r.result, err
	}
	r.check(h)
	if len(r.result.Violations) > 0 {
		path := filepath.Join(cfg.Dir, "history.jsonl")
		if err := h.Save(path); err != nil {
			return r.result, err
		}
	}
	return r.result, nil
}

func (r *round) run(ctx context.Context) (*history.History, error) {
	before, err := r.mover.Find(ctx)
	if err != nil {
		return nil, err
	}
	r.traffic = history.NewTraffic(r.cluster.Endpoints(), r.cfg.Seed, r.cfg.Plant)
	if r.cfg.AnySpeed {
		r.traffic.Timeout = 5 * time.Second
	}
	if r.past, err = history.NewPast(r.traffic); err != nil {
		return nil, err
	}
	defer r.past.Close()
	if err := r.traffic.FirstRead(ctx); err != nil {
		return nil, err
	}
	if err := r.traffic.Start(ctx); err != nil {
		return nil, err
	}
	defer r.traffic.Stop()
	if r.cfg.splits() {
		splitCtx, cancel := context.WithCancel(ctx)
		done := make(chan int)
		go func() { done <- r.split(splitCtx) }()
		defer func() {
			cancel()
			r.result.Splits += <-done
		}()
	}
	if err := r.warm(ctx); err != nil {
		return nil, err
	}
	if err := r.fault(ctx, before); err != nil {
		return nil, fmt.Errorf("%s: %w", r.cfg.Fault, err)
	}
	if err := proc.Wait(ctx, afterFault); err != nil {
		return nil, err
	}
	if r.result.Changed, err = r.mover.EnsureChange(ctx, before); err != nil {
		return nil, err
	}
	if err := proc.Wait(ctx, afterFault/2); err != nil { // with traffic under the last leader
		return nil, err
	}
	r.traffic.Stop()
	return r.collect(ctx)
}

// split splits the regions one after the other until all are there or the round ends, and returns how many splits were
// acknowledged. One that is refused or has no answer is tried again.
func (r *round) split(ctx context.Context) (n int) {
	rng := rand.New(rand.NewPCG(r.cfg.Seed, 3))
	keys := slices.Clone(history.SplitKeys[1:])
	rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	for len(keys) > 0 && proc.Wait(ctx, time.Duration(500+rng.IntN(2500))*time.Millisecond) == nil {
		if (control.Braid{Cluster: r.cluster}).Split(ctx, rng.IntN(len(r.cluster.Nodes)), keys[0]) == nil {
			keys = keys[1:]
			n++
		}
	}
	return n
}

// warm lets traffic run and measures it.
func (r *round) warm(ctx context.Context) error {
	if err := proc.Wait(ctx, beforeFault/5); err != nil { // connections are made
		return err
	}
	// A window in which a busy machine had no time for the cluster may be followed by better ones.
	for range windowsMax {
		from, acked := time.Now(), r.traffic.Acked()
		if err := proc.Wait(ctx, beforeFault); err != nil {
			return err
		}
		r.result.AckedPerSecond = float64(r.traffic.Acked()-acked) / time.Since(from).Seconds()
		if r.result.AckedPerSecond >= ackedMin || r.cfg.AnySpeed {
			break
		}
	}
	if r.cfg.AnySpeed {
		waitCtx, cancel := context.WithTimeout(ctx, readyTimeout)
		defer cancel()
		if err := proc.Poll(waitCtx, 100*time.Millisecond, func() (bool, error) { return r.traffic.Acked() >= 3*ackedMin, nil }); err != nil {
			return fmt.Errorf("only %d writes were acknowledged: %w", r.traffic.Acked(), err)
		}
	} else if r.result.AckedPerSecond < ackedMin {
		return fmt.Errorf("only %.0f acknowledged writes per second before the fault, %d are needed", r.result.AckedPerSecond, ackedMin)
	}
	// One round in three removes old revisions while traffic runs, so that reads of the past meet
	// the compaction.
	if r.rng.IntN(3) == 0 {
		compactCtx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		r.result.Compacted = r.traffic.Recent()
		if r.result.Compacted > 1 {
			return r.past.Compact(compactCtx, r.result.Compacted)
		}
	}
	return nil
}

// fault does the round's fault and repairs it.
func (r *round) fault(ctx context.Context, leaders control.Leaders) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	runner := fault.Runner{Mover: r.mover, Down: downTime, Disks: r.disks}
	return runner.Inject(ctx, r.cfg.Fault, leaders)
}

// collect reads the rest of the past and makes the history.
func (r *round) collect(ctx context.Context) (*history.History, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	last, err := r.past.Current(ctx)
	if err != nil {
		return nil, err
	}
	if err := r.past.ReadThrough(ctx, last); err != nil {
		return nil, err
	}
	h := &history.History{Seed: r.cfg.Seed, Ops: r.traffic.Ops(), States: r.past.States}
	r.result.Ops, r.result.Revisions = len(h.Ops), last
	for _, op := range h.Ops {
		if op.IsWrite() {
			r.result.Writes++
			switch {
			case !op.OK():
				r.result.Unknown++
			case op.Wrote() && op.Regions() > 1:
				r.result.Spread++
			}
		}
	}
	if r.result.Spread == 0 {
		return nil, errors.New("no write over several regions was acknowledged in this round")
	}
	return h, nil
}

// check runs all checkers.
func (r *round) check(h *history.History) {
	started := time.Now()
	for _, checker := range history.Checkers {
		for _, violation := range checker.Check(h) {
			r.result.Violations = append(r.result.Violations, checker.Name+": "+violation)
		}
	}
	r.result.CheckTime = time.Since(started)
}

// Line is the result in one line.
func (res *RoundResult) Line() string {
	verdict := "ok"
	if len(res.Violations) > 0 {
		verdict = fmt.Sprintf("%d VIOLATIONS", len(res.Violations))
	}
	line := fmt.Sprintf("%d calls, %d writes (%.0f acked/s before the fault, %d over several regions, %d unknown), %d revisions", res.Ops, res.Writes, res.AckedPerSecond, res.Spread, res.Unknown, res.Revisions)
	if res.Splits > 0 {
		line += fmt.Sprintf(", %d splits", res.Splits)
	}
	if res.Compacted > 1 {
		line += fmt.Sprintf(", compacted at %d", res.Compacted)
	}
	return fmt.Sprintf("%s, leaders changed: %s; checked in %s: %s", line, strings.Join(res.Changed, " "), res.CheckTime.Round(10*time.Millisecond), verdict)
}

// keep says where a failed round's files are, and removes those of a good one.
func keep(dir string, failed bool) (string, error) {
	if failed {
		return "files kept in " + dir, nil
	}
	return "", os.RemoveAll(dir)
}
