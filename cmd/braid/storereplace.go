package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/tools/reshape"
)

func replaceStoreCommand(f *clientFlags) *cobra.Command {
	var r reshape.Replacement
	cmd := &cobra.Command{Use: "replace STORE", Short: "let a new member take the place of a dead one (name or id)", Args: exactArgs(1),
		Long: "Remove a dead member (name or id), and add one with a new id in its place. Start that with\n" +
			"braid --join on an empty data directory. The replicas are rebuilt on it, and this command shows the\n" +
			"progress. If it has not started --store-repair-after after the old one went down, the other members\n" +
			"take the replicas. The replacement goes on if this command is interrupted; run it again to wait again.",
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Name = args[0]
			return replaceStore(cmd, f, &r)
		}}
	cmd.Flags().StringSliceVar(&r.PeerURLs, "peer-urls", nil, "peer URLs of the new member (default: those of the dead one)")
	cmd.Flags().BoolVar(&r.NoWait, "no-wait", false, "return once the dead member is removed")
	return cmd
}

func replaceStore(cmd *cobra.Command, f *clientFlags, r *reshape.Replacement) error {
	if err := f.with(cmd, r.Start); err != nil {
		return fmt.Errorf("cannot replace %s: %w", r.Name, err)
	}
	err := f.follow(cmd, &operation{name: "replacement", cancel: fmt.Sprintf("braid store remove %x", r.New), since: r.Status.TableVersion,
		progress: func(_ context.Context, _ adminpb.AdminClient, st *adminpb.ClusterStatusResponse) (string, error) {
			line, copying := r.Observe(st)
			if copying {
				line += copyProgress(st)
			}
			return line, nil
		}})
	s := reshape.StatusOf(r.Status, r.New)
	switch {
	case err != nil:
		return err
	case s == nil:
		return fmt.Errorf("the replacement of %s was removed from the cluster", r.Name)
	}
	result := struct {
		Store    storeJSON `json:"store"`
		PeerURLs []string  `json:"peerURLs"`
	}{storeToJSON(s), r.PeerURLs}
	text := fmt.Sprintf("%s is replaced by member %x at %s: %s, %d region replica(s)\n", r.Name, s.Id, strings.Join(r.PeerURLs, ","), s.State, s.Replicas)
	if s.State == reshape.StateUnstarted {
		text += r.Instruction() + "\n"
	}
	return f.printOutcome(cmd, result, text)
}
