//go:build linux

package shapes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// system is a program that the measurements of elapsed time compare.
type system struct {
	name, bin string
	args      []string
}

// systems returns this build and the previous release, with the given number of regions, and etcd.
func systems(t *testing.T, regions int) []system {
	previous := tc.Value(etcdbin.FindRelease(etcdbin.Previous))(t)
	split := []string{splitKeys(regions)}
	return []system{
		{"Braid", tc.Braid(t), split},
		{"Previous release", tc.Value(previous.Binary())(t), split},
		{"etcd", tc.Etcd(t), []string{"--quota-backend-bytes=34359738368"}},
	}
}

// figure is one result of one round.
type figure struct {
	name  string
	value float64
}

// printRounds lets the systems take turns, and prints the median and the range of each figure.
func printRounds(title string, systems []system, measure func(i int) []figure) {
	var names []string
	samples := map[string][][]float64{}
	for round := range *rounds {
		for turn := range systems {
			i := (turn + round) % len(systems)
			for _, f := range measure(i) {
				if samples[f.name] == nil {
					names, samples[f.name] = append(names, f.name), make([][]float64, len(systems))
				}
				samples[f.name][i] = append(samples[f.name][i], f.value)
			}
		}
	}
	fmt.Printf("| %s |", title)
	for _, s := range systems {
		fmt.Printf(" %s |", s.name)
	}
	fmt.Printf("\n%s|\n", strings.Repeat("|---", len(systems)+1))
	for _, name := range names {
		fmt.Printf("| %s |", name)
		for _, values := range samples[name] {
			slices.Sort(values)
			fmt.Printf(" %.1f (%.1f–%.1f) |", values[len(values)/2], values[0], values[len(values)-1])
		}
		fmt.Println()
	}
}

// percentile returns milliseconds.
func percentile(times []time.Duration, percent int) float64 {
	return slices.Sorted(slices.Values(times))[len(times)*percent/100].Seconds() * 1000
}
