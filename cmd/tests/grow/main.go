// Command grow checks that added nodes take data and load by themselves, and that a lost node is repaired.
//
// It fills three nodes on loopback, adds three under steady load, and requires that bytes and leaders end within
// 15% of the mean, no request fails, the put p99 at most triples, and then nothing moves. Last it kills a node and
// waits for its replicas to be rebuilt. The defaults need about 20 GiB of disk and half an hour. A small run:
//
//	go run -C cmd/tests ./grow -mib 192 -region-mib 16 -baseline 10s -quiet 20s -repair-after 5s
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"braid/cmd/tests/target"
)

type options struct {
	binary, dir                           string
	mib, regionMiB, rate                  int
	baseline, quiet, repairAfter, timeout time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.binary, "braid", "../../bin/braid", "the program to test")
	flag.StringVar(&o.dir, "dir", "", "where to make the data directories (default: the temporary directory)")
	flag.IntVar(&o.mib, "mib", 3072, "MiB of incompressible values")
	flag.IntVar(&o.regionMiB, "region-mib", 256, "the nodes' --region-split-bytes, in MiB")
	flag.IntVar(&o.rate, "rate", 500, "puts per second of the steady load; each is read back")
	flag.DurationVar(&o.baseline, "baseline", 30*time.Second, "how long latency is measured before growing")
	flag.DurationVar(&o.quiet, "quiet", 10*time.Minute, "how long nothing may move once balanced")
	flag.DurationVar(&o.repairAfter, "repair-after", 5*time.Minute, "the nodes' --store-repair-after")
	flag.DurationVar(&o.timeout, "timeout", time.Hour, "bound on the whole run")
	flag.Parse()
	log.SetFlags(log.Ltime)
	if flag.NArg() > 0 || min(o.mib, o.regionMiB, o.rate) < 1 || min(o.baseline, o.repairAfter) < time.Second {
		fmt.Fprintln(os.Stderr, "grow takes only flags; sizes and -rate must be positive, -baseline and -repair-after at least 1s")
		os.Exit(2)
	}
	r := &run{options: o}
	err := r.execute()
	if status := target.Report(os.Stderr, "grow", r.slow, err); status != 0 {
		os.Exit(status)
	}
	log.Print("passed")
}

func (r *run) execute() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	dir, err := os.MkdirTemp(r.dir, "braid-grow-")
	if err != nil {
		return err
	}
	err = r.all(ctx, dir)
	if err = errors.Join(err, errors.Join(r.misses...), r.close()); err != nil {
		return fmt.Errorf("%w\nthe nodes' logs are in %s", err, dir)
	}
	return os.RemoveAll(dir)
}
