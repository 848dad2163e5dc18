package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/history"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	roundNodes    = 3
	roundPatience = 2 * time.Minute
	roundDown     = 2500 * time.Millisecond // longer than an election
	// A round that is slower than ackedMin writes per second proves little. A busy machine gets several periods.
	ackedMin, ratePeriod, ratePeriodsMax = 100, 2500 * time.Millisecond, 4
	// electionTime lets the elections that a fault has caused end.
	electionTime = 2 * time.Second
	// largeBatchesMin is a few seconds' worth of bursts of gets.
	largeBatchesMin = 20
)

// round is one window on a new cluster. Its traffic makes every revision, so the history needs no projection, can
// be read back revision by revision, and suits etcd's model.
type round struct {
	driver
	traffic *history.Traffic
	past    *history.Past
	leaders control.Leaders // before the fault
	notes   []string
}

// runRounds runs rounds with consecutive seeds, and keeps the files of those that fail.
func runRounds(ctx context.Context, o options) error {
	var total tally
	var done, failed int
	began := time.Now()
	for ; done < o.rounds && (failed == 0 || o.keepGoing); done++ {
		one := o
		one.seed += uint64(done)
		one.dir = filepath.Join(o.dir, fmt.Sprint("round-", one.seed))
		kind := o.faults[one.seed%uint64(len(o.faults))]
		checked, err := runRound(ctx, one, kind)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		total.add(checked)
		if err != nil {
			failed++
			log.Printf("round %d FAILED: %v\nits files are in %s; to repeat it, add -rounds 1 -seed %d", done+1, err, one.dir, one.seed)
		} else if err := os.RemoveAll(one.dir); err != nil {
			return err
		}
	}
	fmt.Printf("\n%v, %d rounds: %v\n", time.Since(began).Round(time.Second), done, total)
	if failed > 0 {
		return fmt.Errorf("%d of %d rounds failed", failed, done)
	}
	return os.RemoveAll(o.dir)
}

func runRound(ctx context.Context, o options, kind fault.Kind) (checked tally, err error) {
	r := &round{driver: driver{options: o}}
	r.anySpeed = o.anySpeed || kind.CutsPower() // each sync passes through two file systems
	defer func() { err = errors.Join(err, r.close(false)) }()
	if err := r.startCluster(ctx, kind); err != nil {
		return tally{}, err
	}
	err = r.verdict(r.run(ctx, kind))
	log.Printf("seed %d, %s: %v; %s", r.seed, kind, r.tally, strings.Join(r.notes, ", "))
	return r.tally, err
}

// splits reports whether the regions split beside the traffic and the fault.
func (r *round) splits() bool { return !r.etcd && r.seed%2 == 1 }

func (r *round) note(format string, args ...any) {
	r.notes = append(r.notes, fmt.Sprintf(format, args...))
}

func (r *round) startCluster(ctx context.Context, kind fault.Kind) error {
	var args []string
	if !r.etcd {
		keys := history.SplitKeys
		if r.splits() {
			keys = keys[:1]
		}
		args = []string{"--region-split-keys=" + strings.Join(keys, ","), control.Begin(r.seed)}
	}
	cluster, err := proc.NewCluster(r.binary, r.dir, roundNodes, append(args, r.serverFlags...)...)
	if err != nil {
		return err
	}
	r.adopt(cluster)
	r.Down = roundDown
	if r.getBursts {
		for _, n := range cluster.Nodes {
			n.Env = append(n.Env, "GOMAXPROCS=1") // gets meet only while no processor is idle
		}
	}
	if kind.CutsPower() {
		for _, n := range cluster.Nodes {
			disk, err := proc.NewDisk(n.Dir)
			if err != nil {
				return err
			}
			r.Disks = append(r.Disks, disk)
			n.Data = filepath.Join(disk.Dir, "data")
		}
	}
	return r.start(ctx)
}

func (r *round) run(ctx context.Context, kind fault.Kind) (err error) {
	r.traffic = history.NewTraffic(r.Cluster.Endpoints(), r.seed, r.plant)
	r.traffic.Bursts = r.getBursts
	if r.anySpeed {
		r.traffic.Timeout = slowCallTimeout
	}
	r.past, err = history.NewPast(r.traffic)
	if err != nil {
		return err
	}
	defer r.past.Close()
	readCtx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	if err := r.traffic.FirstRead(readCtx); err != nil {
		return fmt.Errorf("first read: %w", err)
	}
	if r.splits() {
		splitCtx, stop := context.WithCancel(ctx)
		var splitter sync.WaitGroup
		var splits int
		splitter.Go(func() { splits = r.split(splitCtx) })
		defer func() {
			stop()
			splitter.Wait()
			r.note("%d splits", splits)
		}()
	}
	return r.drive(ctx, "history", kind, r.traffic, r)
}

// split makes the remaining regions in random order, and returns how many splits were acknowledged before ctx ended.
// It repeats one that is refused or has no response.
func (r *round) split(ctx context.Context) (n int) {
	rng := rand.New(rand.NewPCG(r.seed, 3))
	keys := slices.Clone(history.SplitKeys[1:])
	rng.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	for n < len(keys) && proc.Wait(ctx, time.Duration(500+rng.IntN(2500))*time.Millisecond) == nil {
		if (control.Braid{Cluster: r.Cluster}).Split(ctx, rng.IntN(roundNodes), keys[n]) == nil {
			n++
		}
	}
	return n
}

func (r *round) beforeFault(ctx context.Context, leaders control.Leaders) error {
	r.leaders = leaders
	if err := r.awaitSpeed(ctx); err != nil {
		return err
	}
	if r.getBursts && !r.etcd {
		if err := r.awaitLargeBatches(ctx); err != nil {
			return fmt.Errorf("waiting for gets to share reads: %w", err)
		}
	}
	// One round in three compacts amid the revisions that historical reads ask for.
	rev := r.traffic.Recent()
	if r.Rand.IntN(3) > 0 || rev <= 1 {
		return nil
	}
	r.note("compacted at %d", rev)
	ctx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	return r.past.Compact(ctx, rev)
}

func (r *round) awaitSpeed(ctx context.Context) error {
	if r.anySpeed {
		return r.awaitWrites(ctx, r.traffic, 3*ackedMin)
	}
	var rate float64
	for range ratePeriodsMax {
		from, acked := time.Now(), r.traffic.Acked()
		if err := proc.Wait(ctx, ratePeriod); err != nil {
			return err
		}
		rate = float64(r.traffic.Acked()-acked) / time.Since(from).Seconds()
		if rate >= ackedMin {
			r.note("%.0f writes/s before the fault", rate)
			return nil
		}
	}
	return fmt.Errorf("only %.0f writes per second were acknowledged before the fault, and %d are needed", rate, ackedMin)
}

// awaitLargeBatches waits until the nodes have served more than eight gets with one read often enough.
func (r *round) awaitLargeBatches(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	return proc.Poll(ctx, 100*time.Millisecond, func() (bool, error) {
		var large float64
		for _, n := range r.Cluster.Nodes {
			// In this order, reads between the two samples cannot count as large.
			all, errAll := tc.Metric(ctx, "http://"+n.Client, "braid_shared_read_gets_count")
			small, errSmall := tc.Metric(ctx, "http://"+n.Client, `braid_shared_read_gets_bucket{le="8"}`)
			if err := errors.Join(errAll, errSmall); err != nil {
				return false, err
			}
			large += all - small
		}
		if large >= largeBatchesMin {
			r.note("%.0f large batches of gets before the fault", large)
		}
		return large >= largeBatchesMin, nil
	})
}

func (r *round) afterFault(ctx context.Context) error {
	if err := proc.Wait(ctx, electionTime); err != nil {
		return err
	}
	changed, err := r.EnsureChange(ctx, r.leaders)
	if err != nil {
		return err
	}
	r.note("leaders changed in %v", changed)
	return proc.Wait(ctx, electionTime/2) // for traffic under the last leader
}

func (r *round) check(ctx context.Context, ops []*history.Op) (*history.History, []string, error) {
	ctx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	last, err := r.past.Current(ctx)
	if err != nil {
		return nil, nil, err
	}
	if err := r.past.ReadThrough(ctx, last); err != nil {
		return nil, nil, err
	}
	r.note("%d revisions", last)
	h := &history.History{Seed: r.seed, Ops: ops, States: r.past.States}
	return h, runCheckers(h), nil
}

func runCheckers(h *history.History) (violations []string) {
	for _, checker := range history.Checkers {
		for _, v := range checker.Check(h) {
			violations = append(violations, checker.Name+": "+v)
		}
	}
	return violations
}
