package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"

	"braid/cmd/internal/server/diagnose/usageview"
	"braid/cmd/internal/server/limit"
)

func limitCommand() *cobra.Command {
	var f clientFlags
	run := func(cmd *cobra.Command, do limit.Command, invalid error) error {
		if invalid != nil {
			return usage(invalid)
		}
		return f.withConn(cmd, func(ctx context.Context, conn *grpc.ClientConn) error {
			l, err := do(ctx, conn)
			fmt.Fprint(cmd.ErrOrStderr(), l.Notes())
			if err != nil {
				return err
			} else if f.output == "json" {
				return printJSON(cmd.OutOrStdout(), l)
			}
			if err := table(cmd.OutOrStdout(), limit.Heading, l.Rows()); err != nil {
				return err
			}
			fmt.Fprint(cmd.ErrOrStderr(), l.TenantLines())
			return nil
		})
	}
	set := &cobra.Command{Use: "set PATTERN", Short: "limit a prefix such as /app/, or each child with /app/*/", Args: exactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			given := map[string]string{}
			cmd.Flags().Visit(func(f *pflag.Flag) { given[f.Name] = f.Value.String() })
			do, err := limit.Set(args[0], given)
			return run(cmd, do, err)
		}}
	set.Flags().String("size", "", "quota of live bytes, such as 2GiB, or none")
	set.Flags().String("rate", "", "units per second in the whole cluster, or none; an operation costs one, and one more for each 4 KiB")
	set.Flags().String("weight", "", "share of the writes under overload, from 1 to 100, or none")
	list := &cobra.Command{Use: "list [PREFIX]", Short: "list the limits and their use, or those of a prefix", Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			prefix, err := usageview.ParsePrefix(cmp.Or(args...))
			return run(cmd, limit.ListOf(string(prefix)), err)
		}}
	remove := &cobra.Command{Use: "remove PATTERN", Short: "remove a limit, and list the others", Args: exactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return run(cmd, limit.Remove(args[0]), nil) }}
	cmd := group("limit", "set quotas, rates and weights for key prefixes", set, list, remove)
	f.register(cmd)
	return cmd
}
