package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/adminpb"
)

func explainCommand(f *clientFlags) *cobra.Command {
	return &cobra.Command{Use: "explain KEY", Short: "explain the placement of a key's region, and why it is or is not moving", Args: exactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			keys, err := config.ParseSplitKeys(args[0])
			if err != nil || len(keys) != 1 {
				return &config.UsageError{Msg: fmt.Sprintf(`%q is not one key; 0x... is hexadecimal, \xNN a byte, \, a comma`, args[0])}
			}
			return f.withPD(cmd, func(ctx context.Context, c adminpb.AdminClient, pd *adminpb.PDStatusResponse) error {
				x, err := c.ExplainRegion(ctx, &adminpb.ExplainRegionRequest{Key: keys[0]})
				if err != nil {
					return err
				}
				return printExplanation(cmd.OutOrStdout(), f.output, x, names(pd))
			})
		}}
}

func printExplanation(w io.Writer, format string, x *adminpb.ExplainRegionResponse, n storeNames) error {
	if format == "json" {
		voterHex, voterNames := []string{}, []string{}
		for _, id := range x.VoterStores {
			voterHex, voterNames = append(voterHex, hexID(id)), append(voterNames, n[id])
		}
		return printJSON(w, struct {
			Region     uint64   `json:"region"`
			Start      []byte   `json:"startKey"`
			End        []byte   `json:"endKey"`
			Voters     []uint64 `json:"voterStores"`
			VoterHex   []string `json:"voterStoresHex"`
			VoterNames []string `json:"voterStoresNames"`
			leaderJSON
			Bytes   uint64   `json:"bytes"`
			Writes  float64  `json:"writesPerSecond"`
			Reads   float64  `json:"readsPerSecond"`
			Leases  float64  `json:"leaseRequestsPerSecond"`
			Reasons []string `json:"reasons"`
		}{x.Region, x.StartKey, x.EndKey, x.VoterStores, voterHex, voterNames, n.leader(x.LeaderStore), x.Bytes, x.Writes, x.Reads, x.Leases, x.Reasons})
	}
	var voters []string
	for _, store := range x.VoterStores {
		name := n.of(store)
		if store == x.LeaderStore {
			name += " (leader)"
		}
		voters = append(voters, name)
	}
	text := fmt.Sprintf("region %d [%s, %s) on %s\n%s; per second %.0f writes, %.0f reads, %.0f lease requests\n", x.Region,
		printKey(x.StartKey, "-inf"), printKey(x.EndKey, "+inf"), strings.Join(voters, ", "), humanize.IBytes(x.Bytes), x.Writes, x.Reads, x.Leases)
	for _, reason := range x.Reasons {
		text += "- " + reason + "\n"
	}
	_, err := io.WriteString(w, text)
	return err
}
