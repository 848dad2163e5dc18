package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin"
	"braid/cmd/internal/tools/cli"
	"braid/cmd/internal/tools/cluster"
)

func rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:               "braid",
		SilenceUsage:      true,
		SilenceErrors:     true,
		DisableAutoGenTag: true,
		Args:              cobra.ArbitraryArgs, // or its own words for an unknown command, in several lines
		RunE: func(cmd *cobra.Command, args []string) error {
			return &config.UsageError{Msg: fmt.Sprintf("unknown command %q%s", args[0], cli.CommandHint(cmd, args[0]))}
		},
	}
	root.FParseErrWhitelist.UnknownFlags = true // report an unknown command, not its flags
	root.SetFlagErrorFunc(cli.FlagError)
	root.AddCommand(doctorCommand(), usageCommand(), limitCommand(), regionCommand(), storeCommand(), operatorCommand(), schedulerCommand(), pdCommand(), clusterCommand(), backupCommand(), historyCommand(), restoreCommand(), recoverCommand(), debugCommand(), benchCommand())
	root.AddCommand(standbyCommand(), statefulSetCommand(), configCommand(), rolesCommand())
	root.AddCommand(etcdProxyCommand("gateway"), etcdProxyCommand("grpc-proxy"))
	cli.UseNotation(root)
	return root
}

// runCommand runs a subcommand and returns the exit status.
func runCommand(args []string, stdout, stderr io.Writer) int {
	root := rootCommand()
	if strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		config.AddCompletions(root.Flags())
	}
	root.SetOut(stdout)
	root.SetErr(stderr)
	format, err := cli.Execute(root, args)
	if err == nil {
		return exitOK
	}
	if status, ok := errors.AsType[exitStatus](err); ok {
		return int(status)
	}
	var details []string
	if node, ok := errors.AsType[*cluster.NodeError](err); ok {
		details = node.Last
	}
	cli.PrintError(stderr, format, err, args, details)
	if _, ok := errors.AsType[*config.UsageError](err); ok {
		return exitUsage
	}
	return exitError
}

// usage makes an error, if there is one, a usage error.
func usage(err error) error {
	if err == nil {
		return nil
	}
	return &config.UsageError{Msg: config.OneLine(err)}
}

// group is a command that only has subcommands.
func group(use, short string, subs ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, RunE: cli.NeedSubcommand}
	c.AddCommand(subs...)
	return c
}

// exactArgs is cobra.ExactArgs with a usage error.
func exactArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != n {
			return &config.UsageError{Msg: fmt.Sprintf("%s takes %d argument(s), not %d; usage: %s", cmd.CommandPath(), n, len(args), cmd.UseLine())}
		}
		return nil
	}
}

func regionCommand() *cobra.Command {
	var f clientFlags
	var replica string
	list := &cobra.Command{Use: "list", Short: "list the regions in key order", Args: exactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if replica != "" && replica != "leader" && replica != "local" {
				return &config.UsageError{Msg: fmt.Sprintf("--replica must be leader or local, not %q", replica)}
			}
			return f.withPD(cmd, func(ctx context.Context, c adminpb.AdminClient, pd *adminpb.PDStatusResponse) error {
				// Programs that read the JSON expect the endpoint's own replicas.
				fromLeaders := replica == "leader" || replica == "" && f.output == "table"
				var rs []*adminpb.Region
				if err := admin.EachRegion(ctx, c, fromLeaders, func(r *adminpb.Region) error {
					rs = append(rs, r)
					return nil
				}); err != nil {
					return err
				}
				return printRegions(cmd.OutOrStdout(), f.output, rs, names(pd))
			})
		}}
	list.Flags().StringVar(&replica, "replica", "", "whose size, term and position to show: leader, or local for the endpoint's (default: leader in a table, local in JSON)")
	transfer := &cobra.Command{Use: "transfer REGION STORE", Short: "transfer a region's leadership to its replica on a store (name or id)", Args: exactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := regionID(args[0])
			if err != nil {
				return err
			}
			return transferLeader(cmd, &f, id, args[1])
		}}
	split := &cobra.Command{Use: "split KEY ...", Short: "split regions at the given keys (same syntax as --region-split-keys)",
		RunE: func(cmd *cobra.Command, args []string) error {
			keys, err := keysToSplitAt(args)
			if err != nil {
				return err
			}
			return splitRegions(cmd, &f, keys)
		}}
	cmd := group("region", "list, split, merge, move and verify regions, or transfer their leadership", list, split, transfer, moveCommand(&f), explainCommand(&f), mergeCommand(&f), regionVerifyCommand(&f))
	f.register(cmd)
	return cmd
}

// splitRegions also prints the splits that were made before an error.
func splitRegions(cmd *cobra.Command, f *clientFlags, keys [][]byte) error {
	type split struct {
		Key    []byte `json:"key"`
		Region uint64 `json:"region"`               // begins at the key
		Left   uint64 `json:"leftRegion,omitempty"` // was split; absent if the boundary existed
	}
	var done []split
	err := f.with(cmd, func(ctx context.Context, c adminpb.AdminClient) error {
		for _, key := range keys[len(done):] { // another node may have made some
			resp, err := c.SplitRegion(ctx, &adminpb.SplitRegionRequest{Key: key})
			if err != nil {
				return err
			}
			done = append(done, split{key, resp.NewRegion, resp.Region})
			switch at := config.FormatSplitKeys([][]byte{key}); {
			case f.output == "json":
			case resp.Region == 0:
				fmt.Fprintf(cmd.OutOrStdout(), "region %d begins at %s already\n", resp.NewRegion, at)
			default:
				fmt.Fprintf(cmd.OutOrStdout(), "region %d begins at %s, where region %d ends now\n", resp.NewRegion, at, resp.Region)
			}
		}
		return nil
	})
	if f.output == "json" && len(done) > 0 {
		err = errors.Join(err, printJSON(cmd.OutOrStdout(), map[string][]split{"splits": done}))
	}
	return err
}

// keysToSplitAt reads arguments of which each has one key or several. They are not joined first: a backslash at the
// end of one would take the comma for its own.
func keysToSplitAt(args []string) (keys [][]byte, err error) {
	if len(args) == 0 {
		return nil, &config.UsageError{Msg: "braid region split needs a key, or several"}
	}
	for _, arg := range args {
		some, err := config.ParseSplitKeys(arg)
		if err == nil && len(some) == 0 {
			err = errors.New("a split key is empty")
		}
		if err != nil {
			return nil, &config.UsageError{Msg: fmt.Sprintf("%q is not a valid list of split keys: %v", arg, err)}
		}
		keys = append(keys, some...)
	}
	return keys, nil
}

func pdCommand() *cobra.Command {
	var f clientFlags
	status := &cobra.Command{Use: "status", Short: "show the placement group and the stores, as seen by the endpoint", Args: exactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withPD(cmd, func(_ context.Context, _ adminpb.AdminClient, pd *adminpb.PDStatusResponse) error {
				return printPD(cmd.OutOrStdout(), f.output, pd)
			})
		}}
	transfer := &cobra.Command{Use: "transfer STORE", Short: "transfer the placement group's leadership to a store (name or id)", Args: exactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return transferLeader(cmd, &f, 0, args[0]) }}
	cmd := group("pd", "show the placement group (PD), transfer its leadership, or convert a single-group cluster", status, transfer, convertCommand(&f))
	f.register(cmd)
	return cmd
}

// errFound ends a walk over regions early.
var errFound = errors.New("found")

// pollInterval is how often an outcome is looked up.
const pollInterval = 50 * time.Millisecond

// until calls fn until it says true or fails, or ctx ends.
func until(ctx context.Context, fn func() (bool, error)) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		ok, err := fn()
		if ok || err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// storeID finds a store by name, or by id as people see it (hexadecimal) or as JSON has it
// (decimal). It has to exist, so that one number cannot be taken for another.
func storeID(pd *adminpb.PDStatusResponse, s string) (uint64, error) {
	var ids []uint64
	for _, st := range pd.Stores {
		if st.Name == s && s != "" || fmt.Sprintf("%x", st.Id) == s || fmt.Sprint(st.Id) == s {
			ids = append(ids, st.Id)
		}
	}
	switch len(ids) {
	case 0:
		return 0, failure.NotFound.Errorf("no store has the name or id %q; braid store list shows them", s)
	case 1:
		return ids[0], nil
	}
	return 0, failure.Invalid.Errorf("%q names several stores; use one of the ids %x", s, ids)
}
