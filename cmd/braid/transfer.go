package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"braid/cmd/internal/rpc/adminpb"
)

// transferRetryInterval is when a transfer is requested again. Raft abandons one after an election timeout.
const transferRetryInterval = 2 * time.Second

// transferLeader makes a store lead a region, or the placement group if region is 0.
func transferLeader(cmd *cobra.Command, f *clientFlags, region uint64, to string) error {
	return f.withPD(cmd, func(ctx context.Context, c adminpb.AdminClient, pd *adminpb.PDStatusResponse) error {
		store, err := storeID(pd, to)
		if err != nil {
			return err
		}
		group, n := "the placement group", names(pd)
		if region != 0 {
			group = groupName(region)
		}
		if err := requestTransfer(ctx, c, region, store); err != nil {
			return err
		}
		sent := time.Now()
		if err := until(ctx, func() (bool, error) {
			leader, err := leaderOf(ctx, c, region)
			if err == nil && leader != store && leader != 0 && time.Since(sent) > transferRetryInterval {
				sent, err = time.Now(), requestTransfer(ctx, c, region, store)
			}
			return leader == store, err
		}); err != nil {
			return fmt.Errorf("%s: the transfer was started but store %s does not lead yet: %w", group, n.of(store), err)
		}
		result := struct {
			Region uint64 `json:"region,omitempty"`
			leaderJSON
		}{region, n.leader(store)}
		return f.printOutcome(cmd, result, fmt.Sprintf("%s is led by %s\n", group, n.of(store)))
	})
}

func requestTransfer(ctx context.Context, c adminpb.AdminClient, region, store uint64) (err error) {
	if region == 0 {
		_, err = c.TransferPD(ctx, &adminpb.TransferPDRequest{Store: store})
	} else {
		_, err = c.TransferRegion(ctx, &adminpb.TransferRegionRequest{Region: region, Store: store})
	}
	return err
}

func leaderOf(ctx context.Context, c adminpb.AdminClient, region uint64) (uint64, error) {
	if region == 0 {
		pd, err := c.PDStatus(ctx, &adminpb.PDStatusRequest{})
		return pd.GetLeaderStore(), err
	}
	r, err := findRegion(ctx, c, region)
	return r.GetLeaderStore(), err
}
