package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin"
)

func mergeCommand(f *clientFlags) *cobra.Command {
	var cancel, noWait bool
	cmd := &cobra.Command{
		Use:   "merge REGION {NEIGHBOUR | --cancel}",
		Short: "replace two adjacent regions by one",
		Long: "Replace two adjacent regions by one with a new id, and show the progress. The second region in key\n" +
			"order first moves to the stores of the first. Writes to both then pause until every replica has\n" +
			"flushed. The cluster finishes or abandons the merge even if this command is interrupted.",
		Args: func(cmd *cobra.Command, args []string) error {
			if cancel {
				return exactArgs(1)(cmd, args)
			}
			return exactArgs(2)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			var ids [2]uint64
			for i, arg := range args {
				if ids[i], err = regionID(arg); err != nil {
					return err
				}
			}
			switch {
			case cancel:
				return cancelMerge(cmd, f, ids[0])
			case ids[0] == ids[1]:
				return &config.UsageError{Msg: "a region cannot merge with itself"}
			}
			return mergeRegions(cmd, f, ids, !noWait)
		},
	}
	cmd.Flags().BoolVar(&cancel, "cancel", false, "cancel the region's merge; replicas that have moved do not move back")
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "return once the merge has started")
	return cmd
}

// mergeResult is what region merge prints.
type mergeResult struct {
	Left   uint64 `json:"left"`
	Right  uint64 `json:"right"`
	State  string `json:"state"`            // started, finished or canceled
	Region uint64 `json:"region,omitempty"` // the new one
}

func (r mergeResult) print(cmd *cobra.Command, f *clientFlags) error {
	outcome := "merge " + r.State
	if r.Region != 0 {
		outcome = fmt.Sprint("merged into region ", r.Region)
	}
	return f.printOutcome(cmd, r, fmt.Sprintf("regions %d and %d: %s\n", r.Left, r.Right, outcome))
}

func mergeRegions(cmd *cobra.Command, f *clientFlags, ids [2]uint64, wait bool) error {
	var pair [2]*adminpb.Region
	var st *adminpb.ClusterStatusResponse
	if err := f.with(cmd, func(ctx context.Context, c adminpb.AdminClient) (err error) {
		for i, id := range ids {
			if pair[i], err = findRegion(ctx, c, id); err != nil {
				return err
			}
			if pair[i] == nil {
				return failure.NotFound.Errorf("region %d not found; braid region list shows the regions", id)
			}
		}
		slices.SortFunc(pair[:], func(a, b *adminpb.Region) int { return bytes.Compare(a.StartKey, b.StartKey) })
		if _, err := c.MergeRegions(ctx, &adminpb.MergeRegionsRequest{Left: pair[0].Id, Right: pair[1].Id}); err != nil {
			return err
		}
		st, err = c.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		return err
	}); err != nil {
		return err
	}
	r := mergeResult{Left: pair[0].Id, Right: pair[1].Id, State: "started"}
	if !wait {
		return r.print(cmd, f)
	}
	if err := f.follow(cmd, &operation{name: "merge", cancel: fmt.Sprintf("braid region merge %d --cancel", r.Left), since: st.TableVersion,
		progress: func(ctx context.Context, c adminpb.AdminClient, st *adminpb.ClusterStatusResponse) (line string, err error) {
			m := mergeOf(st, r.Left)
			if m == nil || m.Right != r.Right {
				r.Region, err = successorOf(ctx, c, pair)
				return "", err
			}
			line = mergeProgress(m)
			if move := moveOf(st, r.Right); move != nil {
				line += fmt.Sprintf("; to %s: %s", statusNames(st).of(move.ToStore), moveProgress(move))
			} else if i := slices.IndexFunc(st.Waits, func(w *adminpb.Wait) bool { return slices.Contains(ids[:], w.Group) }); i >= 0 {
				line += "; " + waitReason(st.Waits[i], statusNames(st))
			}
			return line, nil
		}}); err != nil {
		return err
	}
	if r.Region == 0 {
		return fmt.Errorf("regions %d and %d were not merged: the merge was canceled, one of them split, or a replica was down or too slow", r.Left, r.Right)
	}
	r.State = "finished"
	return r.print(cmd, f)
}

// successorOf returns the region that has the first key of a pair, or zero if either of the two still exists.
func successorOf(ctx context.Context, c adminpb.AdminClient, pair [2]*adminpb.Region) (id uint64, err error) {
	err = admin.EachRegion(ctx, c, false, func(r *adminpb.Region) error {
		if r.Id == pair[0].Id || r.Id == pair[1].Id {
			return errFound
		}
		if bytes.Compare(r.StartKey, pair[0].StartKey) <= 0 {
			id = r.Id
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return 0, nil
	}
	return id, err
}

func cancelMerge(cmd *cobra.Command, f *clientFlags, region uint64) error {
	return f.with(cmd, func(ctx context.Context, c adminpb.AdminClient) error {
		st, err := c.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		if err != nil {
			return err
		}
		// Sent in any case: this node may not have heard of the merge yet.
		if _, err := c.CancelMerge(ctx, &adminpb.CancelMergeRequest{Region: region}); err != nil {
			return err
		}
		m := mergeOf(st, region)
		if m == nil {
			return fmt.Errorf("region %d has no merge in progress", region)
		}
		switch after, err := findRegion(ctx, c, region); {
		case err != nil:
			return err
		case after == nil:
			return fmt.Errorf("too late to cancel, regions %d and %d have merged", m.Left, m.Right)
		}
		return mergeResult{Left: m.Left, Right: m.Right, State: "canceled"}.print(cmd, f)
	})
}

func mergeOf(st *adminpb.ClusterStatusResponse, region uint64) *adminpb.MergeStatus {
	for _, m := range st.Merges {
		if m.Left == region || m.Right == region {
			return m
		}
	}
	return nil
}

func mergeProgress(m *adminpb.MergeStatus) string {
	line := fmt.Sprintf("regions %d and %d: merging: %s", m.Left, m.Right, m.Phase)
	if m.Aborts > 0 {
		line += fmt.Sprintf(" (attempt %d)", m.Aborts+1)
	}
	return line
}
