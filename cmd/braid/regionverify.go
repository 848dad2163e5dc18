package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"braid/cmd/internal/corruption/integrity/verifyclient"
	"braid/cmd/internal/server/diagnose/usageview"
)

func regionVerifyCommand(f *clientFlags) *cobra.Command {
	var keep string
	cmd := &cobra.Command{Use: "verify [PREFIX]", Short: "compare the replicas of the regions that hold a prefix, or of all", Args: cobra.MaximumNArgs(1),
		Long: `Compare the replicas of each region that holds keys with the prefix, one whole region after another. A replica that
is found to be wrong is rebuilt, as after a background comparison. The running members' copies of the users, roles and
directory are compared too. Progress goes to stderr. --command-timeout is how long the node may be silent.

Exit status: 0 all replicas match, 1 some regions could not be compared, 2 usage error, 3 replicas differ.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			prefix, err := usageview.ParsePrefix(cmp.Or(args...))
			if err != nil {
				return usage(err)
			}
			report := verifyclient.NewReport(prefix)
			err = verifyRegions(cmd, f, report, keep)
			if err != nil && len(report.Regions) == 0 && !report.Differs() && !errors.Is(err, errVerifyInterrupted) {
				return err
			}
			if f.output == "json" {
				err = errors.Join(err, printJSON(cmd.OutOrStdout(), report))
			} else {
				fmt.Fprint(cmd.OutOrStdout(), report.Text())
			}
			switch {
			case report.Differs() && err != nil:
				fmt.Fprintln(cmd.ErrOrStderr(), "braid:", err)
				return exitDamaged
			case report.Differs():
				return exitDamaged
			case report.Incomplete > 0 && err == nil:
				return errors.New("some replicas could not be compared")
			}
			return err
		}}
	cmd.Flags().StringVar(&keep, "keep", "", "member (name or id) whose data is right; rebuild the replicas that differ from it, even if they are the majority")
	return cmd
}

var errVerifyInterrupted = errors.New("interrupted")

// verifyRegions tries the endpoints again for as long as the report grows, because a repair may restart the node.
func verifyRegions(cmd *cobra.Command, f *clientFlags, report *verifyclient.Report, keep string) error {
	progress, heldBack, finish := showPacedProgress(cmd.ErrOrStderr(), "comparing")
	defer finish()
	for {
		before, interrupted := len(report.Regions), false
		err := f.withConn(cmd, func(ctx context.Context, conn *grpc.ClientConn) error {
			ctx, stop := signal.NotifyContext(context.WithoutCancel(ctx), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			err := report.Continue(ctx, conn, verifyclient.Options{Keep: keep, Silence: f.timeout, Progress: progress, HeldBack: heldBack})
			interrupted = err != nil && ctx.Err() != nil
			return err
		})
		if interrupted {
			return errVerifyInterrupted
		}
		if err == nil || len(report.Regions) == before {
			return err
		}
	}
}
