package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/notation"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin"
)

func moveCommand(f *clientFlags) *cobra.Command {
	var cancel, noWait bool
	cmd := &cobra.Command{
		Use:   "move REGION {FROM TO | --cancel}",
		Short: "move a region's replica from one store (name or id) to another",
		Long: "Move a region's replica from one store (name or id) to another, and show the progress. The\n" +
			"cluster finishes the move even if this command is interrupted; run it again to wait again.",
		Args: func(cmd *cobra.Command, args []string) error {
			if cancel {
				return exactArgs(1)(cmd, args)
			}
			return exactArgs(3)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			region, err := regionID(args[0])
			if err != nil {
				return err
			}
			if cancel {
				return cancelMove(cmd, f, region)
			}
			return moveReplica(cmd, f, region, args[1], args[2], !noWait)
		},
	}
	cmd.Flags().BoolVar(&cancel, "cancel", false, "cancel the region's move, unless it is already switching voters")
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "return once the move has started")
	return cmd
}

// moveResult is what region move prints.
type moveResult struct {
	Region uint64 `json:"region"`
	fromToJSON
	State string `json:"state"` // started, finished or canceled
}

func (r moveResult) print(cmd *cobra.Command, f *clientFlags, n storeNames) error {
	r.fromToJSON = n.fromTo(r.From, r.To)
	return f.printOutcome(cmd, r, fmt.Sprintf("region %d: move from %s to %s %s\n", r.Region, n.of(r.From), n.of(r.To), r.State))
}

func moveReplica(cmd *cobra.Command, f *clientFlags, region uint64, from, to string, wait bool) error {
	r := moveResult{Region: region, State: "started"}
	var st *adminpb.ClusterStatusResponse
	if err := f.withPD(cmd, func(ctx context.Context, c adminpb.AdminClient, pd *adminpb.PDStatusResponse) (err error) {
		if r.From, err = storeID(pd, from); err != nil {
			return err
		}
		if r.To, err = storeID(pd, to); err != nil {
			return err
		}
		if _, err := c.MoveRegion(ctx, &adminpb.MoveRegionRequest{Region: region, FromStore: r.From, ToStore: r.To}); err != nil {
			return explainRefusedMove(ctx, c, r, to, err)
		}
		st, err = c.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		return err
	}); err != nil {
		return err
	}
	n := statusNames(st)
	if !wait {
		return r.print(cmd, f, n)
	}
	var after *adminpb.Region
	if err := f.follow(cmd, &operation{name: "move", cancel: fmt.Sprintf("braid region move %d --cancel", region), since: st.TableVersion,
		progress: func(ctx context.Context, c adminpb.AdminClient, st *adminpb.ClusterStatusResponse) (line string, err error) {
			m := moveOf(st, region)
			if m == nil || m.FromStore != r.From || m.ToStore != r.To {
				after, err = findRegion(ctx, c, region)
				return "", err
			}
			line = fmt.Sprintf("region %d: %s", region, moveProgress(m))
			if i := slices.IndexFunc(st.Waits, func(w *adminpb.Wait) bool { return w.Group == region }); i >= 0 {
				line += "; " + waitReason(st.Waits[i], n)
			}
			return line, nil
		}}); err != nil {
		return err
	}
	if !votes(after, r.To) || votes(after, r.From) {
		return fmt.Errorf("region %d: the move was canceled; its replicas are on %s", region, peerList(after.GetPeers(), n))
	}
	r.State = "finished"
	return r.print(cmd, f, n)
}

// explainRefusedMove tells a user who repeats an interrupted command that the move has finished. It stays an error,
// because swapped arguments look the same.
func explainRefusedMove(ctx context.Context, c adminpb.AdminClient, r moveResult, to string, refusal error) error {
	if status.Code(refusal) != codes.FailedPrecondition {
		return refusal
	}
	now, err := findRegion(ctx, c, r.Region)
	if err != nil || !votes(now, r.To) || votes(now, r.From) {
		return refusal
	}
	return status.Errorf(codes.FailedPrecondition, "%s; region %d is already on %s: an earlier move has finished, or FROM and TO are swapped",
		status.Convert(refusal).Message(), r.Region, to)
}

func cancelMove(cmd *cobra.Command, f *clientFlags, region uint64) error {
	return f.with(cmd, func(ctx context.Context, c adminpb.AdminClient) error {
		st, err := c.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		if err != nil {
			return err
		}
		// Sent in any case: this node may not have heard of the move yet.
		if _, err := c.CancelMove(ctx, &adminpb.CancelMoveRequest{Region: region}); err != nil {
			return err
		}
		m, n := moveOf(st, region), statusNames(st)
		if m == nil {
			return fmt.Errorf("region %d has no move in progress", region)
		}
		after, err := findRegion(ctx, c, region)
		if err != nil {
			return err
		}
		if votes(after, m.ToStore) {
			return fmt.Errorf("region %d: too late to cancel, the replica on %s already votes", region, n.of(m.ToStore))
		}
		return moveResult{region, n.fromTo(m.FromStore, m.ToStore), "canceled"}.print(cmd, f, n)
	})
}

func votes(r *adminpb.Region, store uint64) bool {
	return slices.ContainsFunc(r.GetPeers(), func(p *adminpb.Peer) bool {
		return p.Store == store && (p.Role == adminpb.Peer_VOTER || p.Role == adminpb.Peer_INCOMING)
	})
}

func moveOf(st *adminpb.ClusterStatusResponse, region uint64) *adminpb.MoveStatus {
	for _, m := range st.Moves {
		if m.Region == region {
			return m
		}
	}
	return nil
}

func moveProgress(m *adminpb.MoveStatus) string {
	switch {
	case m.SnapshotBytes > 0:
		return fmt.Sprintf("%s, %s sent", m.Phase, humanize.IBytes(m.SnapshotBytes))
	case m.Lag > 0:
		return fmt.Sprintf("%s, %d entries behind", m.Phase, m.Lag)
	}
	return m.Phase
}

func regionID(arg string) (uint64, error) {
	id, err := notation.ParseUint(arg)
	if err != nil || id == 0 {
		return 0, &config.UsageError{Msg: fmt.Sprintf("%q is not a region id; braid region list shows them", arg)}
	}
	return id, nil
}

// findRegion returns nil if there is none with the id.
func findRegion(ctx context.Context, c adminpb.AdminClient, id uint64) (found *adminpb.Region, err error) {
	err = admin.EachRegion(ctx, c, false, func(r *adminpb.Region) error {
		if r.Id != id {
			return nil
		}
		found = r
		return errFound
	})
	if errors.Is(err, errFound) {
		err = nil
	}
	return found, err
}
