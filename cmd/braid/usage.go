package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"braid/cmd/internal/server/diagnose/usageview"
	sizes "braid/cmd/internal/server/usage"
)

func usageCommand() *cobra.Command {
	var f clientFlags
	var q sizes.Query
	var order string
	cmd := &cobra.Command{Use: "usage [PREFIX]", Short: "show the keys, bytes and request rates under a prefix, largest first", Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if q.Prefix, err = usageview.ParsePrefix(cmp.Or(args...)); err != nil || q.Check() != nil {
				return usage(cmp.Or(err, q.Check()))
			}
			q.Order, err = usageview.ParseOrder(order)
			if err != nil {
				return usage(err)
			}
			var v *usageview.View
			progress, heldBack, finish := showPacedProgress(cmd.ErrOrStderr(), "scanning")
			err = f.withConn(cmd, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
				v, err = usageview.Fetch(ctx, conn, q, f.timeout, progress, heldBack)
				return err
			})
			if finish(); err != nil {
				return err
			} else if f.output == "json" {
				err = printJSON(cmd.OutOrStdout(), v)
			} else {
				err = v.WriteTable(cmd.OutOrStdout())
				fmt.Fprint(cmd.ErrOrStderr(), v.BusiestLine()+v.TenantLines())
			}
			if err == nil && !v.Complete {
				err = errors.New("the result is incomplete, because some key ranges are unavailable")
			}
			return err
		}}
	f.register(cmd)
	cmd.PersistentFlags().Lookup("command-timeout").Usage = "how long the node may be silent"
	cmd.Flags().IntVar(&q.Depth, "depth", 1, "group keys by this many path segments after the prefix")
	cmd.Flags().IntVar(&q.Top, "top", 50, "list this many groups, and sum the others")
	cmd.Flags().StringVar(&order, "sort", "size", "list the groups with the most of this: size, keys, history, requests or units")
	cmd.Flags().DurationVar(&q.Observe, "observe", time.Second, "count requests for this long, so that rare ones show")
	return cmd
}
