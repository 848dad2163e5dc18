package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/tools/bench"
)

const kubernetesHelp = `Send what --nodes kubelets and three API servers send to their store: node lease updates every
10 s, node and pod updates, events on shared leases, a prev_kv watch per kind, and compactions.

The churn profile also replaces and lists pods, and has small incompressible values. In the realistic
one, writes are 87% leases of 870 B, 8% nodes of 55 KB, 3% pods of 9.6 KB and 2% events, all compressible.

The load is open-loop. A trial passes if no request fails, and the p99 of writes and of watch lag
stay under their limits. --search finds the largest cluster that passes, starting at --nodes,
or in the realistic profile without --nodes, at an estimate.
The exit status is 1 if no trial passes or the run is interrupted.

Use a test cluster: compaction discards the history of ALL keys, unless --no-compact is given.
The objects take about 47 KiB per node, or 150 KiB in the realistic profile, under a --prefix that must
be empty, and are deleted at the end.`

// benchKubernetesCommand is `braid bench kubernetes`.
func benchKubernetesCommand() *cobra.Command {
	f, o := &benchFlags{}, bench.DefaultKubeOptions()
	c := &cobra.Command{Use: "kubernetes", Short: "simulate a Kubernetes control plane, or find the largest that fits", Long: kubernetesHelp, Args: exactArgs(0)}
	f.registerCommon(c)
	c.PersistentFlags().Lookup("command-timeout").Usage = "timeout of a request"
	c.PersistentFlags().Lookup("endpoints").Usage = "nodes to send to"
	fs := c.Flags()
	fs.StringVar((*string)(&o.Profile), "profile", string(o.Profile), "workload: churn, realistic or large-pods")
	fs.BoolVar(&o.NoPrevKV, "no-prev-kv", false, "watch without prev_kv, as Kubernetes 1.38 does")
	fs.IntVar(&o.Nodes, "nodes", o.Nodes, "number of Kubernetes nodes")
	search := fs.Bool("search", false, "search for the largest number of nodes that passes")
	fs.IntVar(&o.MaxNodes, "max-nodes", o.MaxNodes, "upper bound of the search")
	fs.Float64Var(&o.Precision, "precision", o.Precision, "end the search when a passing and a failing size are within this fraction")
	fs.IntVar(&o.PodsPerNode, "pods-per-node", o.PodsPerNode, "number of pods on each node")
	fs.DurationVar(&o.PodChurn, "pod-churn", o.PodChurn, "churn profile: interval at which each node replaces a pod")
	fs.DurationVar(&o.WriteP99, "write-p99", o.WriteP99, "limit for the p99 of write latency")
	fs.DurationVar(&o.WatchLag, "watch-lag", o.WatchLag, "limit for the p99 of watch lag")
	fs.DurationVar(&o.WarmUp, "warm-up", o.WarmUp, "warm-up time of each trial")
	fs.DurationVar(&o.Duration, "duration", o.Duration, "measurement time of each trial")
	fs.StringVar(&o.Prefix, "prefix", o.Prefix, "key prefix")
	fs.BoolVar(&o.NoCompact, "no-compact", false, "do not compact")
	fs.IntVar(&o.Compactions, "compactions", 0, "spread this many compactions of nearly all history over each trial (default: one at its start and every 5 min, as API servers do)")
	quiet := fs.BoolP("quiet", "q", false, "do not print each trial of a search")
	c.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := f.environment(cmd.Flags()); err != nil {
			return err
		}
		o.Timeout = f.timeout
		if o.Profile == bench.RealisticProfile && fs.Changed("pod-churn") {
			return &config.UsageError{Msg: "--pod-churn needs the churn profile"}
		}
		switch {
		case *search:
			unless(cmd, "max-nodes", func() { o.MaxNodes = max(o.MaxNodes, o.Nodes) })
			unless(cmd, "nodes", func() { o.Nodes = min(o.Nodes, o.MaxNodes) })
		case fs.Changed("max-nodes") || fs.Changed("precision"):
			return &config.UsageError{Msg: "--max-nodes and --precision need --search"}
		case o.Nodes > 0:
			o.MaxNodes = o.Nodes
		}
		if err := o.Validate(); err != nil {
			return &config.UsageError{Msg: config.OneLine(err)}
		}
		if err := f.identify(cmd); err != nil {
			return err
		}
		return f.runKubernetes(cmd, o, *search, *quiet)
	}
	return c
}

func (f *benchFlags) runKubernetes(cmd *cobra.Command, o bench.KubeOptions, search, quiet bool) (err error) {
	target, err := f.benchTarget(f.endpoints)
	if err != nil {
		return err
	}
	bar := bench.NewBar(cmd.ErrOrStderr())
	o.Progress = bar.Show
	if !quiet {
		o.Finished = func(t *bench.KubeTrial) { bar.Clear(); fmt.Fprintln(cmd.ErrOrStderr(), t) }
	}
	plane, err := bench.NewControlPlane(target, o)
	if err != nil {
		return err
	}
	relaxGeneratorGC()
	ctx, stop := interruptible(cmd.Context())
	defer stop()
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Minute)
		defer cancel()
		notice := time.AfterFunc(2*time.Second, func() { fmt.Fprintf(cmd.ErrOrStderr(), "deleting the keys under %q\n", o.Prefix) })
		defer notice.Stop()
		err = errors.Join(err, plane.Delete(ctx))
	}()
	missed := errors.New("the cluster did not meet the limits")
	if search {
		near := 0
		if o.Profile == bench.RealisticProfile && !cmd.Flags().Changed("nodes") {
			if near, _, err = plane.Estimate(ctx); err != nil {
				bar.Clear()
				return fmt.Errorf("failed to estimate the largest cluster: %w", err)
			}
		}
		s, err := plane.Search(ctx, near)
		bar.Clear()
		if ctx.Err() != nil {
			err = errors.New("interrupted before the search finished")
		} else if err == nil && s.Nodes == 0 {
			err = missed
		}
		if len(s.Trials) == 0 {
			return err
		}
		return errors.Join(err, f.show(cmd, s, nil))
	}
	t, err := plane.Run(ctx)
	bar.Clear()
	if ctx.Err() != nil {
		err = errors.New("interrupted before the trial finished")
	}
	if t == nil {
		return err
	}
	if err == nil && !t.Passed {
		err = missed
	}
	return errors.Join(err, f.show(cmd, t, nil))
}

// relaxGeneratorGC saves the load generator CPU: its live heap is small and its garbage is not.
func relaxGeneratorGC() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}
