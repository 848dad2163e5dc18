package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/compare"
	"braid/cmd/internal/tools/bench/delay"
	"braid/cmd/internal/tools/cli"
)

// compareFlags are the flags of `braid bench compare`.
type compareFlags struct {
	compare.Options
	systemFlags
	plot, markdown, output string
	variants               []string
	quiet, render          bool
	farRoundTrip           time.Duration
	seed                   uint64
}

// shortComparison is the command that the README gives.
const shortComparison = "braid bench compare --nodes 3 --stages puts,gets,txn --rounds 3 --scale 0.1"

// compareCommand is `braid bench compare`.
func compareCommand() *cobra.Command {
	f := &compareFlags{Options: compare.Options{Sizes: compare.DefaultSizes()}}
	var stages strings.Builder
	for _, suite := range compare.Suites() {
		fmt.Fprintf(&stages, "\nStages of --suite %s:\n%s", suite, compare.StageHelp(suite))
	}
	c := &cobra.Command{
		Use:   "compare [-- NODE_FLAGS]",
		Short: "compare multi-group mode, single-group mode and etcd on this machine",
		Long: "Start local Braid clusters in multi-group and single-group mode, and optionally etcd (--etcd) and\n" +
			"another Braid build (--before). Run a suite of workloads on each in turn and print one table.\n" +
			"The default suite takes hours. This compares the two modes in a few minutes:\n\n  " + shortComparison + "\n\n" +
			"The summary suite produces the README's table. It adds etcd with Braid's GC and timer settings.\n" +
			"Its clusters run at the same time, and take turns at each stage; allow 4 GiB of memory for each.\n" + stages.String() +
			"\n`make binaries` in cmd/tests builds etcd and prints its path.\n" +
			"\nServers and clients share the machine, so ratios are more reliable than absolute rates.",
		Args: func(cmd *cobra.Command, args []string) error {
			if dash := cmd.ArgsLenAtDash(); dash >= 0 {
				args = args[:dash]
			}
			return exactArgs(0)(cmd, args)
		},
		RunE: f.run,
	}
	fs, z := c.Flags(), &f.Sizes
	fs.StringVar(&f.Suite, "suite", compare.Readme, "suite to run: "+strings.Join(compare.Suites(), ", "))
	fs.StringSliceVar(&f.Stages, "stages", nil, "run only these stages")
	fs.StringVar(&f.braid, "braid", "", "braid binary to measure (default: this one)")
	fs.StringVar(&f.etcd, "etcd", "", "etcd binary to compare with")
	fs.StringVar(&f.before, "before", "", "another build of braid to compare with")
	fs.StringArrayVar(&f.variants, "variant", nil, "a further build of braid to measure in multi-group mode: NAME=BINARY[,VARIABLE=VALUE...]; can be repeated")
	fs.StringSliceVar(&f.systems, "systems", nil, "systems to measure: multi, single, before, etcd, etcd-tuned (default: those with a binary; etcd-tuned only in the summary)")
	fs.IntSliceVar(&f.Nodes, "nodes", []int{3, 1}, "sizes of the clusters; 6 in kubernetes-large, 3,5,9 in latency, and otherwise 3 outside the readme suite")
	fs.IntVar(&f.Rounds, "rounds", 5, "rounds of each system; 3 outside the readme suite")
	fs.Float64Var(&f.Scale, "scale", 1, "factor for durations and data sizes; 0.1 takes minutes instead of hours")
	fs.StringVar(&f.Dir, "dir", "", "directory in which each cluster gets a temporary folder (default: a temporary one)")
	fs.StringVar(&f.Keep, "keep", "", "JSON file that accumulates results as they arrive, so that stages can be run separately")
	fs.BoolVar(&f.Resume, "resume", false, "measure only the rounds that --keep lacks")
	fs.BoolVar(&f.KeepData, "keep-data", false, "kubernetes-large: leave the loaded cluster in --dir, and continue with one that is there")
	fs.StringVar(&f.Profiles, "profiles", "", "ceilings: directory in which to save the nodes' CPU profiles")
	fs.StringVar(&f.plot, "plot", "", "plot the ratios to etcd (or else to single-group mode) in this SVG file")
	fs.StringVar(&f.markdown, "markdown", "", "also write the table, and a link to the plot, to this Markdown file")
	fs.BoolVar(&f.render, "render", false, "measure nothing; print and plot the results in --keep")
	cli.OutputFlag(fs, &f.output, "markdown")
	fs.BoolVarP(&f.quiet, "quiet", "q", false, "print only the table")
	fs.Int64Var(&z.Keys, "keys", z.Keys, "summary, leases: number of keys")
	fs.IntVar(&z.ValueSize, "value-size", z.ValueSize, "summary, leases, capacity: value size in bytes")
	fs.DurationVar(&z.Duration, "duration", z.Duration, "leases, capacity: time of a measurement; summary: counts and watches last half of it; latency: 10s")
	fs.DurationVar(&z.Settle, "settle", z.Settle, "summary, kubernetes, kubernetes-large: longest wait for background work; capacity: pause after writing; latency: time for the scheduler to react to a far member, 20s")
	fs.IntVar(&z.Regions, "regions", z.Regions, "summary, leases, capacity, latency: number of regions")
	fs.IntSliceVar(&f.TrialNodes, "kubernetes-sizes", compare.DefaultTrialNodes, "kubernetes: Kubernetes nodes of the trials")
	fs.IntVar(&z.Trials.Cycles, "kubernetes-cycles", z.Trials.Cycles, "kubernetes, summary: compaction cycles in a trial of the realistic profile")
	fs.Float64Var(&z.Trials.Speed, "kubernetes-speed", z.Trials.Speed, "kubernetes, summary: divide the 5m of a cycle and the number of objects by this, and keep the rate of writes")
	fs.DurationVar(&z.Trials.Overtime, "kubernetes-overtime", z.Trials.Overtime, "kubernetes, summary: fail a trial whose store is still reclaiming space this long after the last cycle")
	fs.IntVar(&z.Kube.Nodes, "kubernetes-nodes", z.Kube.Nodes, "summary, ceilings: Kubernetes nodes whose objects a saturating load updates")
	fs.IntVar(&z.Kube.MaxNodes, "kubernetes-max-nodes", z.Kube.MaxNodes, "summary, kubernetes-large: upper bound of the Kubernetes search")
	fs.Float64Var(&z.Kube.Precision, "kubernetes-precision", z.Kube.Precision, "summary, kubernetes-large: precision of the Kubernetes search, as a fraction")
	fs.DurationVar(&z.Kube.Duration, "kubernetes-duration", z.Kube.Duration, "summary, kubernetes, kubernetes-large, ceilings: time of a Kubernetes trial; if given, it sets the default --kubernetes-speed")
	fs.BoolVar(&z.Kube.CompactOnce, "kubernetes-compact-once", false, "summary, churn profile: compact once per --kubernetes-duration instead of twice; API servers compact every 5m")
	fs.Int64Var(&z.Objects, "objects", z.Objects, "kubernetes-large: number of objects")
	fs.Float64Var(&z.ValuesGB, "values-gb", z.ValuesGB, "kubernetes-large: GB of values, before compression and replication")
	fs.IntVar(&z.FixedNodes, "fixed-nodes", z.FixedNodes, "kubernetes-large: Kubernetes nodes of the fixed load")
	fs.DurationVar(&z.Cloud.Sync, "cloud-sync", z.Cloud.Sync, "summary: time that the cloud stages add to every sync; latency: 10ms")
	fs.DurationVar(&z.Cloud.RoundTrip, "cloud-round-trip", z.Cloud.RoundTrip, "summary: time that the cloud stages add to a round trip between peers; latency: 20ms")
	fs.DurationVar(&f.farRoundTrip, "far-round-trip", 80*time.Millisecond, "latency: round trip between the far member and its peers")
	fs.Uint64Var(&f.seed, "seed", 1, "latency: seed for the clients' nodes, keys and pauses")
	fs.IntVar(&z.Clients, "clients", z.Clients, "leases, capacity: concurrent clients")
	fs.IntVar(&z.Conns, "conns", z.Conns, "leases, capacity: shared connections")
	fs.Int64Var(&z.Leases, "leases", z.Leases, "leases: number of leases")
	fs.Float64Var(&z.Rate, "rate", z.Rate, "leases: keepalives per second")
	fs.Float64Var(&z.GiB, "gib", z.GiB, "capacity: GiB of values to write, before replication")
	return c
}

// delayHelperCommand is the process that `braid bench compare` starts for its cloud stages.
func delayHelperCommand() *cobra.Command {
	return &cobra.Command{Use: "delay-helper", Hidden: true, RunE: func(_ *cobra.Command, args []string) error { return delay.Serve(args) }}
}

// prepare applies the suite's defaults and checks the flags.
func (f *compareFlags) prepare(cmd *cobra.Command) (err error) {
	if f.Suite != compare.Readme {
		unless(cmd, "nodes", func() { f.Nodes = []int{3} })
		unless(cmd, "rounds", func() { f.Rounds = 3 })
	} else if f.Sizes != compare.DefaultSizes() {
		return &config.UsageError{Msg: "the readme suite is sized by --scale alone; choose another --suite"}
	}
	if err := f.prepareLatency(cmd); err != nil {
		return err
	}
	if f.Suite == compare.KubeLarge {
		unless(cmd, "nodes", func() { f.Nodes = []int{6} })
	}
	if f.Resume && f.Keep == "" || f.KeepData && f.Dir == "" {
		return &config.UsageError{Msg: "--resume needs --keep, and --keep-data needs --dir"}
	}
	unless(cmd, "kubernetes-nodes", func() { f.Sizes.Kube.Nodes = min(f.Sizes.Kube.Nodes, f.Sizes.Kube.MaxNodes) })
	if cmd.Flags().Changed("kubernetes-duration") {
		unless(cmd, "kubernetes-speed", func() { f.Sizes.Trials.Speed = bench.SpeedFor(f.Sizes.Kube.Duration) })
	}
	if cmd.Flags().Changed("kubernetes-sizes") && f.Suite != compare.Kubernetes {
		return &config.UsageError{Msg: "--kubernetes-sizes needs --suite kubernetes"}
	}
	f.Systems, err = f.resolve(f.defaultSystems())
	if err != nil {
		return err
	}
	for _, text := range f.variants {
		variant, err := compare.ParseVariant(text)
		if err == nil {
			variant.Binary, err = findBinary(variant.Binary)
		}
		if err != nil {
			return &config.UsageError{Msg: "--variant: " + err.Error()}
		}
		f.Systems = append(f.Systems, variant)
	}
	if err := f.Validate(); err != nil {
		return &config.UsageError{Msg: config.OneLine(err)}
	}
	return f.prepareOutputs(cmd)
}

// defaultSystems returns those that the suite measures if they have a binary.
func (f *compareFlags) defaultSystems() []string {
	switch f.Suite {
	case compare.KubeLarge, compare.Ceilings:
		return []string{compare.Multi, compare.Before}
	case compare.Latency:
		return []string{compare.Etcd, compare.Multi, compare.Before}
	case compare.Summary:
		return append(slices.Clone(usualSystems), compare.Tuned)
	}
	return usualSystems
}

func (f *compareFlags) prepareOutputs(cmd *cobra.Command) error {
	if err := cli.CheckDistinct(cmd, "keep", "plot", "markdown"); err != nil {
		return err
	}
	if !f.render && f.Dir != "" { // the outputs may be inside it
		if err := os.MkdirAll(f.Dir, 0o700); err != nil {
			return fmt.Errorf("--dir: %w", err)
		}
	}
	if !f.render && f.Profiles != "" {
		if err := os.MkdirAll(f.Profiles, 0o755); err != nil {
			return fmt.Errorf("--profiles: %w", err)
		}
	}
	if !f.render && f.Keep != "" {
		if err := cli.CheckWritable(f.Keep + ".tmp"); err != nil { // compare.Save renames this file
			return fmt.Errorf("--keep: %w", err)
		}
	}
	return cli.CheckOutputs(cmd, "plot", "markdown")
}

func (f *compareFlags) run(cmd *cobra.Command, nodeFlags []string) (err error) {
	if err := f.prepare(cmd); err != nil {
		return err
	}
	f.NodeFlags = nodeFlags
	if f.Suite == compare.Latency {
		return f.runLatency(cmd)
	}
	t := &compare.Table{}
	show, err := f.obtain(cmd, t, func(ctx context.Context) error { return compare.Run(ctx, f.Options, t) })
	if !show {
		return err
	}
	page := func(w io.Writer) error { return t.Page(w, f.markdown, f.plot) }
	return errors.Join(err, renderFile(f.plot, t.Plot), renderFile(f.markdown, page), printResults(cmd.OutOrStdout(), f.output, t))
}

// obtain fills r from --keep, and then by run unless --render is given. What was measured before an interrupt or a
// failure is to be shown all the same.
func (f *compareFlags) obtain(cmd *cobra.Command, r compare.Results, run func(context.Context) error) (show bool, err error) {
	err = compare.Load(f.Keep, r)
	if err != nil {
		return false, err
	}
	if !f.render {
		err = f.measure(cmd, r.HasResults(), run)
	} else if !r.HasResults() {
		err = &config.UsageError{Msg: "--render needs a --keep file with results"}
	}
	return err == nil || r.HasResults() && !errors.Is(err, compare.ErrOtherResults), err
}

// measure completes the options and calls run. kept says whether --keep had results.
func (f *compareFlags) measure(cmd *cobra.Command, kept bool, run func(context.Context) error) (err error) {
	if f.Dir == "" {
		if f.Dir, err = os.MkdirTemp("", "braid-compare-"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(f.Dir)) }()
	}
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("cannot find this program: %w", err)
	}
	f.Command, f.DelayHelper = commandLine(os.Args[1:]), []string{self, "bench", "delay-helper"}
	f.Bar = bench.NewBar(cmd.ErrOrStderr())
	if began := time.Now(); !f.quiet {
		f.Note = func(line string) {
			fmt.Fprintf(cmd.ErrOrStderr(), "[%6s] %s\n", time.Since(began).Round(time.Second), line)
		}
	}
	if !f.quiet && !slices.ContainsFunc([]string{"suite", "stages", "scale"}, cmd.Flags().Changed) {
		f.Note("the default suite takes hours; the README's table comes from --suite summary")
		f.Note("to compare the two modes in a few minutes: " + shortComparison)
	}
	relaxGeneratorGC()
	ctx, stop := interruptible(cmd.Context())
	defer stop()
	err = run(ctx)
	switch {
	case ctx.Err() == nil || !errors.Is(err, context.Canceled):
		return err
	case kept:
		return errors.New("interrupted; stages that were not finished are missing, or have the earlier results of --keep")
	}
	return errors.New("interrupted; stages that were not finished are missing")
}

// commandLine is what a table says of its origin; where files lie on this machine is left out.
func commandLine(args []string) string {
	line := "braid"
	for _, a := range config.RedactArgs(args) {
		flag, path, found := strings.Cut(a, "=")
		if !found {
			flag, path = "", a
		}
		a = filepath.Base(path)
		if found {
			a = flag + "=" + a
		}
		line += " " + a
	}
	return line
}
