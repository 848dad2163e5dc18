package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/adminpb"
	"braid/pd/pdpb"
)

func convertCommand(f *clientFlags) *cobra.Command {
	mode := pdpb.MultiGroup.String()
	return &cobra.Command{Use: "convert " + mode, Short: "convert a running single-group cluster to multi-group mode", Args: exactArgs(1),
		Long: "Convert a running single-group cluster to multi-group mode, so that its keys can be split into\n" +
			"regions and spread over the members. No member restarts, and clients stay connected. The\n" +
			"conversion cannot be undone. It is safe to repeat this command after an error or a timeout.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] != mode {
				return &config.UsageError{Msg: fmt.Sprintf("a cluster can be converted only to %s, not to %q", mode, args[0])}
			}
			return f.with(cmd, func(ctx context.Context, c adminpb.AdminClient) error {
				resp, err := c.Convert(ctx, &adminpb.ConvertRequest{})
				if err != nil {
					return err
				}
				result := struct {
					Mode      string `json:"mode"`
					Converted bool   `json:"converted"`
				}{mode, resp.Converted}
				line := "the cluster is already in multi-group mode"
				if resp.Converted {
					line = "converted the cluster to multi-group mode; --single-group is now ignored and can be removed"
				}
				return f.printOutcome(cmd, result, line+"\n")
			})
		}}
}
