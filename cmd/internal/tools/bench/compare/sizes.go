package compare

import (
	"errors"
	"fmt"
	"time"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/delay"
)

const (
	keysMin = 1000
	// regionsMax keeps the idle stage's split keys within the 128 KiB that Linux allows one argument.
	regionsMax  = 20_000
	durationMin = 100 * time.Millisecond
)

// Sizes are the parameters of the suites.
type Sizes struct {
	Keys, Leases     int64
	ValueSize        int
	Regions          int
	Clients, Conns   int
	Rate, GiB        float64
	Duration, Settle time.Duration
	Kube             KubeSizes
	Trials           KubeTrials
	// Of the suite KubeLarge.
	Objects    int64
	ValuesGB   float64
	FixedNodes int

	Cloud delay.Delays
}

// KubeSizes are the fields of bench.KubeOptions that a comparison can change.
type KubeSizes struct {
	Nodes, MaxNodes int
	Precision       float64
	Duration        time.Duration
	// CompactOnce gives the summary's trials one compaction per Duration instead of two.
	CompactOnce bool
}

// DefaultSizes are those of the flags.
func DefaultSizes() Sizes {
	return Sizes{
		Keys: 1_000_000, Leases: 10_000, ValueSize: 1024, Regions: 8, Clients: 256, Conns: 16, Rate: 10_000, GiB: 30,
		Duration: 10 * time.Second, Settle: 20 * time.Second,
		Objects: 10_000_000, ValuesGB: 32, FixedNodes: 4000,
		Trials: KubeTrials{Cycles: 1, Speed: 5, Overtime: 3 * time.Minute},
		Cloud:  delay.Delays{Sync: 2 * time.Millisecond, RoundTrip: time.Millisecond},
		Kube:   KubeSizes{Nodes: 4000, MaxNodes: 100_000, Precision: 0.05, Duration: 30 * time.Second},
	}
}

func (z Sizes) validate() error {
	kube := z.Kube.options(bench.ChurnProfile)
	run := bench.Options{Clients: z.Clients, Connections: z.Conns, Count: 1, Timeout: time.Second}
	errs := []error{kube.Validate(), run.Validate(), z.Cloud.Validate()}
	within := func(what string, v, least, most float64) {
		if !(v >= least && v <= most) {
			errs = append(errs, fmt.Errorf("%s must be between %.10g and %.10g, not %.10g", what, least, most, v))
		}
	}
	within("the number of keys", float64(z.Keys), keysMin, 1e9)
	within("the number of leases", float64(z.Leases), 1, 1e9)
	within("the value size", float64(z.ValueSize), 1, 64*mib)
	within("the number of regions", float64(z.Regions), 1, regionsMax)
	within("the rate", z.Rate, 1, 1e9)
	within("the number of GiB", z.GiB, 4*float64(z.ValueSize)/gib, 1e6)
	if z.Duration < durationMin || z.Settle < 0 {
		errs = append(errs, fmt.Errorf("the duration must be at least %s, and the time to settle cannot be negative", durationMin))
	}
	return errors.Join(errs...)
}

func (z Sizes) scaled(by float64) Sizes {
	z.Keys, z.Leases = max(int64(float64(z.Keys)*by), keysMin), max(int64(float64(z.Leases)*by), 1)
	z.Objects, z.ValuesGB = int64(float64(z.Objects)*by), z.ValuesGB*by
	if by != 1 {
		z.Trials.Speed = bench.SpeedFor(time.Duration(float64(z.Trials.of(0).Interval()) * by))
	}
	z.GiB = max(z.GiB*by, 4*float64(z.ValueSize)/gib)
	for _, d := range []*time.Duration{&z.Duration, &z.Kube.Duration} {
		*d = max(time.Duration(float64(*d)*by), durationMin)
	}
	return z
}

func (k KubeSizes) options(profile bench.KubeProfile) bench.KubeOptions {
	o := bench.DefaultKubeOptions()
	o.Nodes, o.MaxNodes, o.Precision, o.Duration, o.WarmUp = k.Nodes, k.MaxNodes, k.Precision, k.Duration, k.Duration/trialCompactions
	o.Profile, o.Compactions = profile, trialCompactions // the warm-up gives the first one as much to discard as the others
	return o
}

// evenRegions divides a key space into regions that do not split by size.
func evenRegions(space int64, regions int) []string {
	keys := bench.Keys{Size: 16, Space: space}
	return append(splitAt(keys.Splits(regions)), "--region-split-bytes=0")
}
