package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/tools/bench/compare"
	"braid/cmd/internal/tools/bench/latency"
)

// latencyFlags are the flags of `braid bench compare` that the latency suite reads.
var latencyFlags = []string{"suite", "stages", "braid", "etcd", "before", "variant", "systems", "nodes", "dir", "keep", "render", "write-out", "w", "quiet",
	"duration", "settle", "regions", "cloud-sync", "cloud-round-trip", "far-round-trip", "seed"}

// prepareLatency applies the defaults of the latency suite, and refuses flags that would have no effect.
func (f *compareFlags) prepareLatency(cmd *cobra.Command) (err error) {
	if f.Suite != compare.Latency {
		if cmd.Flags().Changed("far-round-trip") || cmd.Flags().Changed("seed") {
			return &config.UsageError{Msg: "--far-round-trip and --seed need --suite latency"}
		}
		return nil
	}
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		if !slices.Contains(latencyFlags, flag.Name) {
			err = &config.UsageError{Msg: fmt.Sprintf("--suite latency does not use --%s", flag.Name)}
		}
	})
	unless(cmd, "nodes", func() { f.Nodes = []int{3, 5, 9} })
	unless(cmd, "cloud-sync", func() { f.Sizes.Cloud.Sync = 10 * time.Millisecond })
	unless(cmd, "cloud-round-trip", func() { f.Sizes.Cloud.RoundTrip = 20 * time.Millisecond })
	return err
}

func (f *compareFlags) latencyOptions() *compare.LatencyOptions {
	return &compare.LatencyOptions{Options: f.Options, FarRoundTrip: f.farRoundTrip, Seed: f.seed}
}

func (f *compareFlags) runLatency(cmd *cobra.Command) error {
	if err := f.latencyOptions().Validate(); err != nil {
		return &config.UsageError{Msg: config.OneLine(err)}
	}
	r := &latency.Report{}
	show, err := f.obtain(cmd, r, func(ctx context.Context) error { return compare.RunLatency(ctx, *f.latencyOptions(), r) })
	if !show {
		return err
	}
	return errors.Join(err, printResults(cmd.OutOrStdout(), f.output, r))
}
