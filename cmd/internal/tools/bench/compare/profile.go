package compare

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/pprof/profile"
)

// A binary of cmd/dist/marked begins each stack with one of these addresses, plus a goroutine's id or a mutex's address.
const goroutineMark, lockMark = 1 << 62, 1 << 61

// cpuSample is the CPU time of one call stack, innermost function first.
type cpuSample struct {
	stack []string
	cpu   time.Duration
	// goroutine is zero without marks. If lock is not zero, the sample repeats the time of another, during which that
	// mutex was held, and stack is only the call that locked it.
	goroutine, lock uint64
}

func parseCPUProfile(data []byte) (samples []cpuSample, err error) {
	p, err := profile.ParseData(data)
	if err != nil {
		return nil, err
	}
	cpu, err := p.SampleIndexByName("cpu")
	if err != nil {
		return nil, err
	}
	for _, s := range p.Sample {
		sample := cpuSample{cpu: time.Duration(s.Value[cpu])}
		for _, location := range s.Location {
			sample.add(location)
		}
		samples = append(samples, sample)
	}
	return samples, nil
}

func (s *cpuSample) add(location *profile.Location) {
	switch location.Address & (goroutineMark | lockMark) {
	case goroutineMark:
		s.goroutine = location.Address - goroutineMark
	case lockMark:
		s.lock = location.Address - lockMark
	default:
		for _, line := range location.Line { // more than one with inlining
			s.stack = append(s.stack, line.Function.Name)
		}
	}
}

// within reports whether a sample is of one of the functions or of their closures.
func (s cpuSample) within(functions []string) bool {
	return slices.ContainsFunc(s.stack, func(frame string) bool {
		return slices.ContainsFunc(functions, func(f string) bool { return frame == f || strings.HasPrefix(frame, f+".func") })
	})
}

// root names a sample's goroutine by its outermost function that is no closure, if possible not of the standard library.
func (s cpuSample) root() string {
	named := slices.DeleteFunc(slices.Clone(s.stack), func(frame string) bool {
		return strings.Contains(frame, ".func") || strings.Contains(frame, ".gowrap")
	})
	slices.Reverse(named)
	return firstOwn(named)
}

func (s cpuSample) innermost() string { return firstOwn(s.stack) }

// firstOwn returns the first function that is not of the standard library, or else the first.
func firstOwn(functions []string) string {
	if len(functions) == 0 {
		return "unknown"
	}
	return functions[max(slices.IndexFunc(functions, func(f string) bool { return !isStandard(f) }), 0)]
}

func isStandard(function string) bool {
	first, _, nested := strings.Cut(function, "/")
	return !nested || first != "braid" && !strings.Contains(first, ".")
}

// cpuByFunction adds up samples under some name of each.
type cpuByFunction map[string]time.Duration

func sumBy(samples []cpuSample, name func(cpuSample) string) cpuByFunction {
	sums := cpuByFunction{}
	for _, s := range samples {
		sums[name(s)] += s.cpu
	}
	return sums
}

func totalCPU(samples []cpuSample) (sum time.Duration) {
	for _, s := range samples {
		sum += s.cpu
	}
	return sum
}

// ranked returns the names with the most CPU first.
func (c cpuByFunction) ranked() []string {
	return slices.SortedFunc(maps.Keys(c), func(a, b string) int { return cmp.Or(cmp.Compare(c[b], c[a]), cmp.Compare(a, b)) })
}

// shortName keeps the last element of a function's import path.
func shortName(function string) string {
	plain, _, _ := strings.Cut(function, "[") // type arguments have paths too
	return plain[strings.LastIndex(plain, "/")+1:]
}

// describeSamples names the functions that take most of the time.
func describeSamples(samples []cpuSample, functions int) string {
	sums, total := sumBy(samples, cpuSample.innermost), totalCPU(samples)
	var parts []string
	for _, name := range sums.ranked()[:min(functions, len(sums))] {
		parts = append(parts, fmt.Sprintf("%s %.0f%%", shortName(name), 100*sums[name].Seconds()/total.Seconds()))
	}
	return strings.Join(parts, ", ")
}

// profile takes a CPU profile of a node, and saves it if asked to.
func (s *side) profile(ctx context.Context, node int, prefix string) ([]cpuSample, error) {
	n := s.state.Nodes[node]
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("%s/debug/pprof/profile?seconds=%.0f", n.Client, s.profileTime().Seconds()), nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	samples, err := parseCPUProfile(data)
	if err != nil {
		return nil, fmt.Errorf("%s responded with %s: %w", n.Name, resp.Status, err)
	}
	if s.profiles != "" {
		err = os.WriteFile(filepath.Join(s.profiles, prefix+"-"+n.Name+".pprof"), data, 0o644)
	}
	return samples, err
}
