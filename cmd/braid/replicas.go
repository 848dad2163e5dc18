package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/adminpb"
	"braid/pd/membership"
)

func setReplicasCommand(f *clientFlags) *cobra.Command {
	var replicas int
	var noWait bool
	cmd := &cobra.Command{Use: "set --region-replicas N", Short: "change the number of replicas of each region", Args: exactArgs(0),
		Long: "Change the number of voting replicas of each region, and show the progress. The cluster serves\n" +
			"requests meanwhile, and finishes the change even if this command is interrupted; run it again to\n" +
			"wait again, or with the previous number to go back.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case !cmd.Flags().Changed("region-replicas"):
				return &config.UsageError{Msg: "--region-replicas is required; braid scheduler status shows the present number"}
			case !membership.ValidReplicas(replicas):
				return &config.UsageError{Msg: fmt.Sprintf("--region-replicas must be 3, 5 or 7, not %d", replicas)}
			}
			return setReplicas(cmd, f, uint32(replicas), !noWait)
		}}
	cmd.Flags().IntVar(&replicas, "region-replicas", 0, "voting replicas of each region: 3, 5 or 7")
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "return once the change has started")
	return cmd
}

func setReplicas(cmd *cobra.Command, f *clientFlags, replicas uint32, wait bool) error {
	var previous uint32
	var last *adminpb.ClusterStatusResponse
	if err := f.with(cmd, func(ctx context.Context, c adminpb.AdminClient) error {
		resp, err := c.SetRegionReplicas(ctx, &adminpb.SetRegionReplicasRequest{Replicas: replicas})
		if err != nil {
			return err
		}
		if previous == 0 { // otherwise an earlier endpoint has made the change
			previous = resp.Previous
		}
		last, err = c.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		return err
	}); err != nil {
		return err
	}
	if wait {
		cancel := fmt.Sprint("braid scheduler set --region-replicas ", previous)
		if previous == replicas {
			cancel = "setting the previous number"
		}
		if err := f.follow(cmd, &operation{name: "change", cancel: cancel, since: last.TableVersion,
			progress: func(_ context.Context, _ adminpb.AdminClient, st *adminpb.ClusterStatusResponse) (string, error) {
				last = st
				if line := resizeProgress(st.VoterCounts); line != "" && st.RegionReplicas == replicas {
					return line + firstWait(st) + copyProgress(st), nil
				}
				return "", nil
			}}); err != nil {
			return err
		}
	}
	if last.RegionReplicas != replicas {
		return fmt.Errorf("the change was canceled: another request has set %d replicas per region", last.RegionReplicas)
	}
	return printReplicas(cmd, f, previous, last)
}

func printReplicas(cmd *cobra.Command, f *clientFlags, previous uint32, st *adminpb.ClusterStatusResponse) error {
	state, voters := "finished", st.VoterCounts.GetPerRegion()
	if resizeProgress(st.VoterCounts) != "" {
		state = "started"
	}
	result := struct {
		RegionReplicas  uint32 `json:"regionReplicas"`
		Previous        uint32 `json:"previous"`
		Voters          uint32 `json:"votersPerRegion"`
		RegionsResizing uint64 `json:"regionsResizing"`
		State           string `json:"state"`
	}{st.RegionReplicas, previous, voters, st.VoterCounts.GetRegionsResizing(), state}
	line := fmt.Sprintf("change from %d to %d replicas per region %s", previous, st.RegionReplicas, state)
	switch {
	case previous != st.RegionReplicas:
	case state == "started":
		line = fmt.Sprintf("the change to %d replicas per region is in progress", previous)
	default:
		line = fmt.Sprintf("the setting is %d replicas per region", previous)
	}
	if voters < st.RegionReplicas {
		line += fmt.Sprintf("; each region has only %d, one on each voting member", voters)
	}
	return f.printOutcome(cmd, result, line+"\n")
}

// resizeProgress returns "" if every group has the number of voters that it should have.
func resizeProgress(c *adminpb.VoterCounts) string {
	switch {
	case c.GetRegionsResizing() > 0:
		return fmt.Sprintf("%d of %d region(s) have %d voter(s)", c.Regions-c.RegionsResizing, c.Regions, c.PerRegion)
	case c.GetPdResizing():
		return "the placement group is changing its number of voters"
	}
	return ""
}
