package main

import (
	"fmt"
	"io"
	"os/signal"
	"syscall"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/corruption/verify"
	"braid/cmd/internal/recovery"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/tools/cli"
)

const exitDamaged exitStatus = 3

func debugCommand() *cobra.Command {
	return group("debug", "examine the data directory of a stopped member", verifyCommand())
}

func verifyCommand() *cobra.Command {
	var dir, output string
	c := &cobra.Command{Use: "verify --data-dir DIR", Short: "check a stopped member's data for corruption", Args: exactArgs(0),
		Long: `Check the checksums of the WAL and of all table and blob files, check each replica against its log and the
indexes of revisions and leases, and check the stored key counts. Nothing is written. Progress goes to stderr.

Exit status: 0 intact, 1 the check could not be completed, 2 usage error, 3 damage found.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" {
				return &config.UsageError{Msg: "--data-dir is required"}
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			result, err := verify.Run(ctx, dir, recovery.Throttle(func(stage string, done, total int64) {
				if total > 0 {
					stage += fmt.Sprintf(": %d of %d", done, total)
				}
				fmt.Fprintln(cmd.ErrOrStderr(), stage)
			}))
			if err != nil {
				return err
			}
			if output != "json" {
				printVerified(cmd.OutOrStdout(), result)
			} else if err := printJSON(cmd.OutOrStdout(), result); err != nil {
				return err
			}
			if len(result.Problems) > 0 {
				return exitDamaged
			}
			return nil
		}}
	c.Flags().StringVar(&dir, "data-dir", "", "data directory of a stopped member")
	cli.OutputFlag(c.Flags(), &output)
	return c
}

func printVerified(w io.Writer, r *verify.Result) {
	fmt.Fprintf(w, "Checked %s, %s (%s), %s and %s.\n", doctor.Count(r.Logs, "log"), doctor.Count(r.Files, "file"), humanize.IBytes(uint64(r.Bytes)),
		doctor.Count(r.Replicas, "replica"), doctor.Count(int(r.Versions), "version"))
	if len(r.Uninitialized) > 0 {
		fmt.Fprintf(w, "Regions %v have a log but no state yet.\n", r.Uninitialized)
	}
	for _, p := range r.Problems {
		fmt.Fprintln(w, "DAMAGED", p)
	}
	if len(r.Problems) == 0 {
		fmt.Fprintln(w, "No damage found.")
	}
}
