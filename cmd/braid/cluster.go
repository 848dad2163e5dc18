package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/tools/cli"
	"braid/cmd/internal/tools/cluster"
)

func clusterCommand() *cobra.Command {
	var dir, output string
	var o cluster.Options
	var splitKeys string
	var single bool
	var nodeFlags []string
	start := &cobra.Command{
		Use:   "start [NODE FLAGS]",
		Short: "start a local cluster, or restart a stopped one",
		Long: "Start the nodes as local processes and wait until they are ready. The\n" +
			"directory keeps their data, their logs and a state file; a stopped cluster is restarted\n" +
			"from it. A node's flags (braid --help), such as --region-replicas, are passed to every node.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return &config.UsageError{Msg: fmt.Sprintf("%s accepts only node flags after --, not %q", cmd.CommandPath(), args[0])}
			}
			if single && splitKeys != "" {
				return &config.UsageError{Msg: "--single-group and --region-split-keys exclude each other: one group holds all keys"}
			}
			printResult := reserveStdout[cluster.Status](cmd, output)
			bin, err := os.Executable()
			if err != nil {
				return fmt.Errorf("cannot find this program: %w", err)
			}
			o.Dir, o.Binary, o.Out = dir, bin, cmd.OutOrStdout()
			if splitKeys != "" {
				if _, err := config.ParseSplitKeys(splitKeys); err != nil {
					return &config.UsageError{Msg: "--region-split-keys: " + err.Error()}
				}
				o.Args = append(o.Args, "--region-split-keys="+splitKeys)
			}
			if single {
				o.Args = append(o.Args, "--single-group")
			}
			o.Args = slices.Concat(o.Args, nodeFlags, args)
			fs := cmd.Flags()
			o.Given.Nodes, o.Given.BasePort, o.Given.Args = fs.Changed("nodes"), fs.Changed("base-port"), len(o.Args) > 0
			s, err := cluster.Start(cmd.Context(), o)
			if err != nil {
				return err
			}
			return errors.Join(explainCluster(cmd.OutOrStdout(), s, dir), printResult(s.Status(cmd.Context(), dir)))
		},
	}
	start.Flags().IntVar(&o.Nodes, "nodes", 3, "number of nodes")
	start.Flags().IntVar(&o.BasePort, "base-port", 2379, "first port; each node uses two")
	start.Flags().StringVar(&splitKeys, "region-split-keys", "", "initial region boundaries of a new cluster")
	start.Flags().BoolVar(&single, "single-group", false, "run the cluster as a single Raft group")
	config.ForwardFlags(start.Flags(), &nodeFlags)
	status := &cobra.Command{Use: "status", Short: "show which nodes are running and ready", Args: exactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := cluster.Load(dir)
			if err != nil {
				return err
			}
			c := s.Status(cmd.Context(), dir)
			if output == "json" {
				return printJSON(cmd.OutOrStdout(), c)
			}
			var rows [][]string
			for _, n := range c.Nodes {
				pid, state := "-", n.State
				if n.PID != 0 {
					pid = fmt.Sprint(n.PID)
				}
				if n.Problem != "" {
					state += ": " + n.Problem
				} else if n.State == "exited" {
					state += "; see its log"
				}
				if n.Pending != "" {
					state += " (braid cluster " + n.Pending + " has not finished)"
				}
				rows = append(rows, []string{n.Name, pid, n.ClientURL, n.PeerURL, n.Log, state})
			}
			return table(cmd.OutOrStdout(), "NODE PROCESS CLIENTS PEERS LOG STATE", rows)
		}}
	stop := &cobra.Command{Use: "stop", Short: "stop the nodes and keep their data", Args: exactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			printResult := reserveStdout[map[string]int](cmd, output)
			n, err := cluster.Stop(cmd.Context(), dir, cmd.OutOrStdout())
			if err != nil {
				return err
			}
			if n == 0 {
				fmt.Fprintln(cmd.OutOrStdout(), "no node runs")
			}
			return printResult(map[string]int{"stopped": n})
		}}
	add := changeCommand("add", "add a node to the running cluster, or finish an interrupted add", 0, &dir, &output,
		func(ctx context.Context, c cluster.Change, _ []string) (*cluster.State, error) {
			return cluster.Add(ctx, c)
		})
	remove := changeCommand("remove NODE", "remove a node from the running cluster and delete its data", 1, &dir, &output,
		func(ctx context.Context, c cluster.Change, args []string) (*cluster.State, error) {
			return cluster.Remove(ctx, c, args[0])
		})
	cmd := group("cluster", "run a local multi-node cluster for experiments", start, status, add, remove, stop)
	cmd.PersistentFlags().StringVar(&dir, "dir", cluster.DefaultDir, "directory of the cluster")
	cli.OutputFlag(cmd.PersistentFlags(), &output)
	return cmd
}

// changeCommand is a command that changes the members of the local cluster.
func changeCommand(use, short string, args int, dir, output *string, change func(context.Context, cluster.Change, []string) (*cluster.State, error)) *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{Use: use, Short: short, Args: exactArgs(args), RunE: func(cmd *cobra.Command, args []string) error {
		f.user, f.password = cmp.Or(f.user, os.Getenv("ETCDCTL_USER")), cmp.Or(f.password, os.Getenv("ETCDCTL_PASSWORD"))
		if err := f.identify(cmd); err != nil {
			return err
		}
		bin, err := os.Executable()
		if err != nil {
			return fmt.Errorf("cannot find this program: %w", err)
		}
		printResult := reserveStdout[cluster.Status](cmd, *output)
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt)
		defer stop()
		s, err := change(ctx, cluster.Change{Dir: *dir, Binary: bin, User: f.user, Password: f.password, Out: cmd.OutOrStdout()}, args)
		if err != nil && ctx.Err() != nil {
			return errors.New("interrupted; if braid cluster status shows the change as unfinished, run this command again")
		}
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "\nThe endpoints have changed:\n\n  export ETCDCTL_ENDPOINTS=%s\n", s.Endpoints())
		return errors.Join(err, printResult(s.Status(ctx, *dir)))
	}}
	f.registerUser(cmd.Flags())
	return cmd
}

// explainCluster says how to use what was started.
func explainCluster(w io.Writer, s *cluster.State, dir string) error {
	nodes, them := fmt.Sprintf("%d nodes are", len(s.Settled())), "them"
	if len(s.Settled()) == 1 {
		nodes, them = "1 node is", "it"
	}
	_, err := fmt.Fprintf(w, `
%s ready. Use %s with etcdctl:

  export ETCDCTL_ENDPOINTS=%s
  etcdctl put greeting hello
  etcdctl get greeting
  braid region list

Stop %s with: braid cluster stop%s
`, nodes, them, s.Endpoints(), them, cluster.DirFlag(dir))
	return err
}
