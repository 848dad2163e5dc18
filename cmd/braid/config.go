package main

import (
	"errors"
	"io"
	"os"

	"github.com/spf13/cobra"

	"braid/cmd/internal/tools/cli"
	"braid/cmd/internal/tools/configcheck"
)

func configCommand() *cobra.Command {
	var format string
	check := &cobra.Command{Use: "check [NODE-FLAGS]", Short: "report what a node's start would refuse or ignore", DisableFlagParsing: true,
		Long: `Read a node's flags, ETCD_ variables or --config-file, its certificates and the identity in its data
directory, and report what a start would refuse or warn of. The command changes nothing, and works beside
the running node. Run it on the node's machine, as the node's user. It does not check whether the ports are
free, the stored data is intact, or the cluster accepts the node.

Exit status: 0 nothing to report, 2 usage error or unknown flag, 3 warnings, 4 a start would fail.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			_, args = cli.SplitOutputFlag(args)
			report, err := configcheck.Run(cmd.Context(), args, os.Environ())
			switch {
			case errors.Is(err, configcheck.ErrHelp):
				return cmd.Help()
			case err != nil:
				return err
			case format == "json":
				err = printJSON(cmd.OutOrStdout(), report)
			default:
				_, err = io.WriteString(cmd.OutOrStdout(), report.Text())
			}
			switch {
			case err != nil:
				return err
			case !report.OK:
				return exitCritical
			case len(report.Warnings) > 0:
				return exitWarning
			}
			return nil
		}}
	cli.OutputFlag(check.Flags(), &format)
	return group("config", "check a node's configuration", check)
}
