// Command soak runs checked traffic through faults on real nodes. By default five nodes run for a long time, and their
// memory and disk use must stay flat. With -rounds, each fault gets a new cluster of three. See README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/history"
)

// The cycles of faults, one per window.
var (
	soakFaults = []fault.Kind{
		fault.KillLeader, fault.PartitionOracle, fault.StallLeader, fault.FillDisk, fault.ReplaceLost,
		fault.StopOracle, fault.PartitionOneWay, fault.KillVictims, fault.MoveAndKill, fault.StallOracle,
		fault.PartitionLeader, fault.KillOracle, fault.FillDisk, fault.PartitionPair, fault.ReplaceOracle,
	}
	// roundFaults need no privileges.
	roundFaults = []fault.Kind{
		fault.KillLeader, fault.StopOracle, fault.Transfers, fault.KillOracle, fault.StopLeader, fault.KillAny, fault.KillAll, fault.StopAny,
	}
	powerCuts = []fault.Kind{fault.PowerCutElections, fault.PowerCutElections, fault.PowerCutWrites}
)

// The flags that apply to only one kind of run.
var (
	soakFlags  = []string{"duration", "window", "rate", "volume-mib", "warm-up-mib"}
	roundFlags = []string{"etcd", "power-cuts", "keep-going", "get-bursts"}
)

type options struct {
	binary, dir, saved string
	patience           time.Duration
	seed               uint64
	faults             []fault.Kind
	plant              history.Plant
	serverFlags        []string

	duration, window           time.Duration
	rate, volumeMiB, warmUpMiB int

	rounds          int
	etcd, keepGoing bool
	getBursts       bool
	// anySpeed makes a round wait for a number of writes before its fault, instead of requiring a rate.
	anySpeed bool
}

func main() {
	o, err := parseOptions(flag.CommandLine, os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "soak: FAILED:", err)
		os.Exit(1)
	}
	fmt.Println("soak: passed")
}

func parseOptions(flags *flag.FlagSet, args []string) (o options, err error) {
	flags.StringVar(&o.binary, "braid", "", "braid binary (default: built from this repository)")
	flags.StringVar(&o.dir, "dir", "", "where to create the directory for logs, samples and data (default: $TMPDIR)")
	flags.StringVar(&o.saved, "check", "", "only run the checkers on this saved history")
	flags.DurationVar(&o.patience, "patience", 5*time.Minute, "how long a repair, a watch or a lease expiry may take; with -rounds the default is "+roundPatience.String())
	flags.Uint64Var(&o.seed, "seed", uint64(time.Now().UnixNano()%1e9), "seed of requests and victims")
	var only regexp.Regexp
	flags.TextVar(&only, "fault", regexp.MustCompile(""), "use only faults whose name matches this regular expression")
	plant := flags.String("plant", "", "plant a defect in the clients, stale or retry, which the run should find")

	flags.DurationVar(&o.duration, "duration", 45*time.Minute, "time under faults, after the warm-up")
	flags.DurationVar(&o.window, "window", 24*time.Second, "shortest window; its fault lasts a quarter of this")
	flags.IntVar(&o.rate, "rate", 60, "small requests per second; an eighth as many 64 KiB writes come on top")
	flags.IntVar(&o.volumeMiB, "volume-mib", 1024, "size of the volumes that are filled")
	flags.IntVar(&o.warmUpMiB, "warm-up-mib", 640, "data to write first, so that caches and WALs reach their full size")

	flags.IntVar(&o.rounds, "rounds", 0, "run so many rounds, each on a new cluster, instead of a soak")
	flags.BoolVar(&o.etcd, "etcd", false, "with -rounds, test etcd "+etcdbin.Version+" as a baseline")
	flags.BoolVar(&o.keepGoing, "keep-going", false, "with -rounds, continue after a failed round")
	flags.BoolVar(&o.getBursts, "get-bursts", false, "with -rounds, add bursts of concurrent gets, and require that they share reads")
	cutPower := flags.Bool("power-cuts", false, "with -rounds, use power cuts in place of the other faults; needs root")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	o.plant, o.serverFlags = history.Plant(*plant), flags.Args()

	var given []string
	flags.Visit(func(f *flag.Flag) { given = append(given, f.Name) })
	for _, name := range given {
		if o.rounds > 0 && slices.Contains(soakFlags, name) {
			return o, fmt.Errorf("-%s does not apply to -rounds", name)
		}
		if o.rounds == 0 && slices.Contains(roundFlags, name) {
			return o, fmt.Errorf("-%s needs -rounds", name)
		}
	}
	if o.rounds > 0 && !slices.Contains(given, "patience") {
		o.patience = roundPatience
	}
	cycle := soakFaults
	if *cutPower {
		cycle = powerCuts
	} else if o.rounds > 0 {
		cycle = roundFaults
	}
	o.faults = slices.DeleteFunc(slices.Clone(cycle), func(f fault.Kind) bool { return !only.MatchString(string(f)) })
	switch {
	case slices.Contains(given, "rounds") && o.rounds <= 0 || min(o.rate, o.volumeMiB) <= 0 || min(o.duration, o.window, o.patience) <= 0:
		return o, errors.New("-rounds, -rate, -volume-mib, -duration, -window and -patience must be positive")
	case len(o.faults) == 0:
		return o, fmt.Errorf("-fault matches none of %q", cycle)
	case o.plant != "" && o.plant != history.PlantStale && o.plant != history.PlantRetry:
		return o, errors.New("-plant must be stale or retry")
	case o.etcd && o.binary != "":
		return o, errors.New("-etcd and -braid exclude each other; ETCD_BIN selects another etcd")
	}
	return o, nil
}

func run(ctx context.Context, o options) (err error) {
	if o.saved != "" {
		return checkSaved(o.saved)
	}
	if o.etcd {
		o.binary, err = etcdbin.Etcd()
	} else if o.binary == "" {
		o.binary, err = etcdbin.Braid()
	}
	if err != nil {
		return err
	}
	if o.dir, err = os.MkdirTemp(o.dir, "braid-soak-"); err != nil {
		return err
	}
	if o.dir, err = filepath.Abs(o.dir); err != nil {
		return err
	}
	// Restarts must not pick up a binary that was rebuilt during the run.
	program, err := os.ReadFile(o.binary)
	if err != nil {
		return err
	}
	o.binary = filepath.Join(o.dir, filepath.Base(o.binary))
	if err := os.WriteFile(o.binary, program, 0o700); err != nil {
		return err
	}
	fmt.Printf("seed %d; the run's files are in %s\n", o.seed, o.dir)
	if o.rounds > 0 {
		return runRounds(ctx, o)
	}
	return runSoak(ctx, o)
}

func checkSaved(path string) error {
	h, err := history.LoadHistory(path)
	if err != nil {
		return err
	}
	if violations := runCheckers(h); len(violations) > 0 {
		return fmt.Errorf("%d violations in %d calls:\n%s", len(violations), len(h.Ops), strings.Join(violations, "\n"))
	}
	fmt.Printf("no violations in %d calls\n", len(h.Ops))
	return nil
}
