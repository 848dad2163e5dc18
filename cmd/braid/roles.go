package main

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"braid/cmd/internal/server/roles"
)

func rolesCommand() *cobra.Command {
	var f clientFlags
	parent := group("roles", "enable or list the roles braid-monitor, braid-backup and braid-join")
	parent.Long = roles.Help
	for _, c := range roles.Commands {
		parent.AddCommand(&cobra.Command{Use: c.Name, Short: c.Summary, Args: exactArgs(0), RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withConn(cmd, func(ctx context.Context, conn *grpc.ClientConn) error {
				l, err := c.Run(ctx, conn)
				if err != nil {
					return err
				} else if f.output == "json" {
					return printJSON(cmd.OutOrStdout(), l)
				}
				return table(cmd.OutOrStdout(), roles.Heading, l.Rows())
			})
		}})
	}
	f.register(parent)
	return parent
}
