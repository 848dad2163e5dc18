// Command soak runs five real nodes under continuous load and faults. It checks the history window
// by window, and that memory and disk use stay flat. See README.md.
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
	"syscall"
	"time"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/fault"
)

// faults is the cycle of faults, one per window.
var faults = []fault.Kind{
	fault.KillLeader, fault.PartitionOracle, fault.StallLeader, fault.FillDisk, fault.ReplaceLost,
	fault.StopOracle, fault.PartitionOneWay, fault.KillVictims, fault.MoveAndKill, fault.StallOracle,
	fault.PartitionLeader, fault.KillOracle, fault.FillDisk, fault.PartitionPair, fault.ReplaceOracle,
}

type options struct {
	binary, dir                string
	duration, window, patience time.Duration
	rate, volumeMiB, warmUpMiB int
	seed                       uint64
	faults                     []fault.Kind
	serverFlags                []string
}

func main() {
	var o options
	flag.StringVar(&o.binary, "braid", "", "braid binary (default: built from this repository)")
	flag.StringVar(&o.dir, "dir", "", "where to create the directory for logs, samples and volumes (default: $TMPDIR)")
	flag.DurationVar(&o.duration, "duration", 45*time.Minute, "time under faults, after the warm-up")
	flag.DurationVar(&o.window, "window", 24*time.Second, "shortest window; its fault lasts a quarter of this")
	flag.DurationVar(&o.patience, "patience", 5*time.Minute, "how long a repair, a watch or a lease expiry may take")
	flag.IntVar(&o.rate, "rate", 60, "small requests per second; an eighth as many 64 KiB writes come on top")
	flag.IntVar(&o.volumeMiB, "volume-mib", 1024, "size of the volumes that are filled")
	flag.IntVar(&o.warmUpMiB, "warm-up-mib", 640, "data to write first, so that caches and WALs reach their full size")
	flag.Uint64Var(&o.seed, "seed", uint64(time.Now().UnixNano()%1e9), "seed of requests and victims")
	var only regexp.Regexp
	flag.TextVar(&only, "fault", regexp.MustCompile(""), "use only faults whose name matches this regular expression")
	flag.Parse()
	o.serverFlags = flag.Args()
	o.faults = slices.DeleteFunc(slices.Clone(faults), func(f fault.Kind) bool { return !only.MatchString(string(f)) })
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "soak: FAILED:", err)
		os.Exit(1)
	}
	fmt.Println("soak: passed")
}

func run(ctx context.Context, o options) (err error) {
	if len(o.faults) == 0 {
		return errors.New("-fault matches no fault")
	}
	if min(o.rate, o.volumeMiB) <= 0 || min(o.duration, o.window, o.patience) <= 0 {
		return errors.New("-rate, -volume-mib, -duration, -window and -patience must be positive")
	}
	if o.binary == "" {
		if o.binary, err = etcdbin.Braid(); err != nil {
			return err
		}
	}
	if o.dir, err = os.MkdirTemp(o.dir, "braid-soak-"); err != nil {
		return err
	}
	if o.dir, err = filepath.Abs(o.dir); err != nil {
		return err
	}
	fmt.Printf("seed %d; logs and samples are in %s\n", o.seed, o.dir)
	s := &soak{options: o}
	defer func() { err = errors.Join(err, s.close(err != nil && ctx.Err() == nil)) }()
	if err := s.startCluster(ctx); err != nil {
		return err
	}
	return s.run(ctx)
}
