package main

import (
	"github.com/spf13/cobra"

	"braid/cmd/internal/server/orderlog"
)

// combineOrderCommand is for test harnesses, and hidden like --experimental-committed-order.
func combineOrderCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "experimental-combine-order OUT DATA-DIR ...",
		Short:  "combine the nodes' records of the committed order into one etcd log",
		Hidden: true,
		Args:   cobra.MinimumNArgs(2),
		RunE:   func(_ *cobra.Command, args []string) error { return orderlog.Combine(args[0], args[1:]) },
	}
}
