// Command tiers runs the steps of tiers.yaml: those of continuous integration, the release check or the long check.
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
	"slices"
	"strings"
	"syscall"
	"time"
)

const usage = "usage, in the repository's root: tiers ci|release|long [FLAGS] [STEP...]"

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
	if len(args) == 0 || !slices.Contains(tiers, args[0]) {
		return errors.New(usage)
	}
	tier := args[0]
	flags := flag.NewFlagSet(tier, flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	list := flags.Bool("list", false, "print the steps and their commands, and run none")
	status := flags.Bool("status", false, "print the results so far, and run no step")
	fresh := flags.Bool("fresh", false, "forget all earlier results")
	from := flags.String("from", "", "take over the passes in a `file` with the printed table of another run")
	flags.StringVar(&r.dir, "dir", filepath.Join(r.root, "bin", tier+"-check"), "directory for results and logs")
	err := flags.Parse(args[1:])
	if errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(r.out, usage)
		fmt.Fprintln(r.out, "Without steps, ci runs all of its steps, and the others those that have no pass that still counts. Named steps always run.")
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
	if *from != "" {
		passes, err := readPasses(*from)
		if err != nil {
			return err
		}
		if err := r.takeOver(all, passes); err != nil {
			return err
		}
	}
	if tier == ci && !*status {
		runErr := r.runAll(ctx, chosen)
		// Earlier results say nothing about this run.
		return errors.Join(runErr, r.report(chosen, r.results, ""), r.results.requirePassed(chosen))
	}
	named := flags.NArg() > 0
	var runErr error
	if !*status {
		runErr = r.resume(ctx, chosen, named)
	}
	commit, err := r.head()
	if err != nil {
		return errors.Join(runErr, err)
	}
	counted, err := r.countedResults(all)
	if err != nil {
		return errors.Join(runErr, err)
	}
	judged := counted
	if named && !*status {
		judged = r.results // somebody is trying a fix, which need not be committed yet
	}
	return errors.Join(runErr, r.report(all, counted, " on "+commit), judged.requirePassed(chosen))
}

// resume runs the named steps, or else those that have no pass that counts.
func (r *runner) resume(ctx context.Context, steps []step, named bool) error {
	if named {
		return r.runAll(ctx, steps)
	}
	counted, err := r.countedResults(steps)
	if err != nil {
		return err
	}
	left := counted.notPassed(steps)
	for _, s := range left {
		commit, err := r.commitOf(s)
		if err != nil {
			return err
		}
		if strings.Contains(commit, replaced) {
			return fmt.Errorf("no pass of %s would count for %s: commit the changes and unset the variables, or name the steps to run", s.Name, commit)
		}
	}
	return r.runAll(ctx, left)
}

// report prints the table of steps, how many have passed, and which are left.
func (r *runner) report(steps []step, all results, onCommit string) error {
	if err := writeTable(r.out, steps, all); err != nil {
		return err
	}
	var total time.Duration
	for _, s := range steps {
		total += all.of(s).Time
	}
	left := all.notPassed(steps)
	fmt.Fprintf(r.out, "\n%d of %d steps have passed%s. Their times add up to %s. The logs are in %s.\n",
		len(steps)-len(left), len(steps), onCommit, total.Round(time.Second), r.dir)
	if len(left) > 0 {
		fmt.Fprintf(r.out, "Steps left: %s\n", names(left))
	}
	return nil
}
