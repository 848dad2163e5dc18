package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/compare"
	"braid/cmd/internal/tools/cli"
)

const scaleHelp = `Start local clusters of several sizes, and load each with puts and linearizable gets. A single Raft
group, and etcd if --etcd names it, run on three nodes. All clusters run together, and are warmed up
until their memory stops growing. They then take turns at the samples.

Clients grow with the nodes, and puts run until the scheduler has finished spreading them. The report
says how long that took, and how many puts had an unknown outcome. It also gives the peer messages,
Raft entries, WAL syncs and new peer connections per request, from the nodes' metrics. An entry counts
once per replica. A count is unknown if a build lacks its metric.

--loads table measures what applications do, with keys under a text prefix. It fails if an event is
lost, repeated or out of order, if a lease ends early or leaves its key, or if a page is wrong.

  bare-put, bare-get     the references for the other loads' speed-ups
  quiet-watches          puts beside 200 watches that never fire
  narrow-watches         puts under 2,000 watches that divide the keys
  wide-watches           puts under three watches of all keys
  kubernetes             three API servers, each on all endpoints
  kubernetes-busy        the same with twice the concurrent writes
  kubernetes-pinned      three API servers, each on one endpoint
  kubernetes-large-pods  updates of 10,000 pods of 30 kB under ten watches
  lease-revoke           grant a lease, put a key, revoke
  lease-expire           grant a lease, put a key, let it expire
  list                   pages of 500 keys with the remaining count

The nodes share this machine, so every node is held to the same CPU quota from its start. That needs
permission to create child cgroups with the CPU controller, and is skipped with a note otherwise. With
cgroup v2, give --cgroup a cgroup that has no processes and lists cpu in cgroup.subtree_control.

The defaults take five to fifteen minutes, and the table three to seven for each system and size. Linux only.`

// scaleCommand is `braid bench scale`.
func scaleCommand() *cobra.Command {
	var o compare.ScaleOptions
	var f systemFlags
	var save, plot, output string
	var quiet bool
	c := &cobra.Command{Use: "scale", Short: "measure how capacity grows with the number of nodes", Long: scaleHelp, Args: exactArgs(0)}
	fs := c.Flags()
	fs.IntSliceVar(&o.Nodes, "nodes", []int{3, 6, 9}, "sizes of the multi-group clusters")
	fs.StringSliceVar((*[]string)(&o.Loads), "loads", nil, "which of idle, put, get, table, or the table's loads by name (default put,get)")
	fs.BoolVar(&o.BeforeSplit, "before-split", false, "also measure the table's loads on each new cluster with the scheduler paused")
	fs.IntVar(&o.Samples, "samples", 1, "measurements of each load on a cluster; the report has their median (the lower one of an even number) and range")
	fs.StringVar(&f.braid, "binary", "", "braid binary to measure (default: this program)")
	fs.StringVar(&f.etcd, "etcd", "", "etcd binary to compare with")
	fs.StringVar(&f.before, "before", "", "another build of braid to compare with, on three nodes")
	fs.StringSliceVar(&f.systems, "systems", nil, "which of multi, single, before, etcd (default all; before and etcd if their binaries are given)")
	fs.IntVar(&o.ClientsPerNode, "clients-per-node", 333, "concurrent clients of each node")
	fs.IntVar(&o.Clients, "clients", 0, "concurrent clients of every cluster, in place of --clients-per-node")
	fs.Int64Var(&o.Keys, "keys", 1_800_000, "size of the key space")
	fs.DurationVar(&o.Settle, "settle", 5*time.Second, "least time under load before the first measurement")
	fs.DurationVar(&o.SchedulerTimeout, "scheduler-timeout", 3*time.Minute, "longest further wait for the scheduler to finish, which includes 9 s or more without an operator; 0 does not wait")
	fs.DurationVar(&o.WarmTimeout, "warm-timeout", 2*time.Minute, "longest further wait for a cluster's memory to stop growing under each load; 0 does not wait")
	fs.DurationVar(&o.Duration, "duration", 8*time.Second, "time of each measurement")
	fs.IntVar(&o.RegionsPerNode, "regions-per-node", 0, "split in advance and spread the leaders (default: leave it to the scheduler)")
	fs.IntVar(&o.Regions, "regions", 0, "split each new cluster into this many regions, and let the scheduler place them")
	fs.IntVar(&o.Replicas, "region-replicas", 3, "replicas of each region: 3, 5 or 7 (a node's own default is 5)")
	fs.Float64Var(&o.Quota, "cpu-quota", 0, "cores per node (default: the largest cluster gets 60% of the machine)")
	fs.BoolVar(&o.NoQuota, "no-cpu-quota", false, "skip the measurements under a CPU quota")
	fs.StringVar(&o.Cgroup, "cgroup", "", "directory of the cgroup in which to create one child per node (default: this process's)")
	fs.StringVar(&o.Dir, "dir", os.TempDir(), "directory for the clusters' data, which is removed afterwards")
	fs.StringVar(&save, "save", "", "also write the results to this JSON file")
	fs.StringVar(&o.Keep, "keep", "", "JSON file that gets the results after each load; clusters in it are not measured again")
	fs.StringVar(&plot, "plot", "", "plot the results to this SVG file")
	cli.OutputFlag(fs, &output)
	fs.BoolVarP(&quiet, "quiet", "q", false, "print nothing but the results")
	c.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if fs.Changed("clients") && (fs.Changed("clients-per-node") || o.Clients == 0) {
			return &config.UsageError{Msg: "--clients must be above 0, and replaces --clients-per-node"}
		}
		o.Systems, err = f.resolve(usualSystems)
		if err != nil {
			return err
		}
		if err := o.Validate(); err != nil {
			return &config.UsageError{Msg: config.OneLine(err)}
		}
		if fs.Changed("loads") && len(o.Loads) == 0 {
			return &config.UsageError{Msg: "--loads names no load"}
		}
		if plot != "" && !o.Loads.HasRates() {
			return &config.UsageError{Msg: "--plot needs put or a load of the table in --loads"}
		}
		if err := cli.CheckOutputs(cmd, "save", "keep", "plot"); err != nil {
			return err
		}
		o.Command, o.Bar = commandLine(os.Args[1:]), bench.NewBar(io.Discard)
		if !quiet {
			o.Bar = bench.NewBar(cmd.ErrOrStderr())
			o.Note = func(line string) { fmt.Fprintln(cmd.ErrOrStderr(), line) }
		}
		relaxGeneratorGC()
		ctx, stop := interruptible(cmd.Context())
		defer stop()
		report, err := compare.RunScale(ctx, o)
		if err != nil && ctx.Err() != nil {
			err = fmt.Errorf("interrupted: %w", err)
		}
		if !report.HasResults() {
			return err
		}
		asJSON := func(w io.Writer) error { return printJSON(w, report) }
		return errors.Join(err, printResults(cmd.OutOrStdout(), output, report), renderFile(save, asJSON), renderFile(plot, report.Plot))
	}
	return c
}
