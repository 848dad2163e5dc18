package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/tools/reshape"
)

func removeStoresCommand(f *clientFlags) *cobra.Command {
	var r reshape.Removal
	cmd := &cobra.Command{Use: "remove STORE...", Short: "drain members (names or ids) and remove them from the cluster",
		Long: "Check that the other members have room for the replicas, drain the given ones (names or ids) together,\n" +
			"remove them, and show the progress. Keep them running until this command has succeeded. If it is\n" +
			"interrupted, the drains go on; run it again to finish, or cancel them with braid store drain --undo.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usage(errors.New("name at least one store; usage: " + cmd.UseLine()))
			}
			r.Names = args
			return removeStores(cmd, f, &r)
		}}
	cmd.Flags().BoolVar(&r.AcceptZoneRisk, "accept-zone-risk", false, "remove them although the cluster would no longer survive the loss of a zone")
	return cmd
}

func removeStores(cmd *cobra.Command, f *clientFlags, r *reshape.Removal) error {
	if err := f.with(cmd, r.Start); err != nil {
		return fmt.Errorf("nothing was removed: %w", err)
	}
	// The given endpoints may all be among the members that leave. Credentials must not travel less safely than to those.
	_, wantSecure, _ := f.target(f.endpoints[0])
	for _, url := range r.URLs {
		if _, secure, err := f.target(url); err == nil && secure == wantSecure && !slices.Contains(f.endpoints, url) {
			f.endpoints = append(f.endpoints, url)
		}
	}
	if err := f.follow(cmd, &operation{name: "drain", cancel: "braid store drain STORE --undo",
		progress: func(ctx context.Context, c adminpb.AdminClient, st *adminpb.ClusterStatusResponse) (string, error) {
			line, err := r.Continue(ctx, c, st)
			if line != "" {
				line += firstWait(st) + copyProgress(st)
			}
			return line, err
		}}); err != nil {
		return fmt.Errorf("%w; run this command again to finish the removal", err)
	}
	if r.Refusal != nil {
		return r.Refusal
	}
	var removed []memberJSON
	text := ""
	for _, s := range r.Stores {
		removed = append(removed, newMemberJSON(s.Id, s.Name))
		text += reshape.Label(s.Id, s.Name) + " is removed; its data directory can be deleted\n"
	}
	return f.printOutcome(cmd, map[string][]memberJSON{"removed": removed}, text)
}
