// Command tiers runs the steps of tiers.yaml: those of continuous integration, or those of the release check.
// docs/development/testing.md describes its use.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
)

const usage = "usage, in the repository's root: tiers ci|release [FLAGS] [STEP...]"

const (
	// cleanupTime is what a stopped step gets before it is killed. Removing a cluster of kubelets takes the longest.
	cleanupTime = time.Minute
	// progressInterval is how often a running step is mentioned.
	progressInterval = time.Minute
)

func main() {
	exitIfSupervisor()
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(context.Background(), signals...)
	r := &runner{root: ".", out: os.Stdout, cleanupTime: cleanupTime, progressInterval: progressInterval}
	err := r.command(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "tiers:", err)
		os.Exit(1)
	}
}

// command runs a command line. It returns an error unless every step that it asks for has passed.
func (r *runner) command(ctx context.Context, args []string) error {
	if len(args) == 0 || args[0] != ci && args[0] != release {
		return errors.New(usage)
	}
	tier := args[0]
	flags := flag.NewFlagSet(tier, flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	list := flags.Bool("list", false, "print the steps and their commands, and run none")
	status := flags.Bool("status", false, "print the results so far, and run no step")
	fresh := flags.Bool("fresh", false, "forget all earlier results")
	flags.StringVar(&r.dir, "dir", filepath.Join(r.root, "bin", tier+"-check"), "directory for results and logs")
	err := flags.Parse(args[1:])
	if errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(r.out, usage)
		fmt.Fprintln(r.out, "Without steps, ci runs all of its steps, and release those that have not passed yet. Named steps always run.")
		flags.SetOutput(r.out)
		flags.PrintDefaults()
		return nil
	} else if err != nil {
		return err
	}
	all, err := readTier(filepath.Join(r.root, tableFile), tier)
	if err != nil {
		return err
	}
	chosen, err := choose(all, flags.Args())
	if err != nil {
		return err
	}
	if *list {
		writeCommands(r.out, chosen)
		return nil
	}
	if !*status {
		unlock, err := lock(r.dir)
		if err != nil {
			return err
		}
		defer unlock()
	}
	r.results = results{}
	if !*fresh {
		r.results, err = readResults(r.dir)
		if err != nil {
			return fmt.Errorf("%w; -fresh starts over", err)
		}
	}
	if *status {
		return r.report(all, chosen)
	}

	pending := chosen
	if tier == release && flags.NArg() == 0 {
		pending = r.results.notPassed(all)
	}
	runErr := r.runAll(ctx, pending)
	if tier == ci {
		all = chosen // earlier results say nothing about this run
	}
	return errors.Join(runErr, r.report(all, chosen))
}

// report prints the table of all steps, and returns an error unless the chosen ones have passed.
func (r *runner) report(all, chosen []step) error {
	if err := writeTable(r.out, all, r.results); err != nil {
		return err
	}
	fmt.Fprintf(r.out, "\n%d of %d steps have passed. The logs are in %s.\n", len(all)-len(r.results.notPassed(all)), len(all), r.dir)
	if left := r.results.notPassed(chosen); len(left) > 0 {
		return fmt.Errorf("not passed: %s", names(left))
	}
	return nil
}
