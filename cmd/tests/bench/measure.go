package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"braid/cmd/tests/proc"
)

const mib = 1 << 20

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// inTurn runs rounds of the programs in turn, so that a slow spell of the machine hits all, and prints what each shows.
func inTurn[S fmt.Stringer](ctx context.Context, o options, programs []program, round func(context.Context, options, program) (S, error)) (map[string][]S, error) {
	samples := map[string][]S{}
	for n := range o.rounds {
		for i := range programs {
			p := programs[(i+n)%len(programs)]
			s, err := round(ctx, o, p)
			if err != nil {
				return nil, fmt.Errorf("%s, round %d: %w", p.name, n+1, err)
			}
			fmt.Printf("round %d %s: %s\n", n+1, p.name, s)
			samples[p.name] = append(samples[p.name], s)
		}
	}
	return samples, nil
}

// cellOf is a cell of a table: the median of the rounds, their least and their most.
func cellOf[S any](samples []S, format string, of func(S) float64) string {
	v := sorted(samples, of)
	return fmt.Sprintf(format+" ("+format+"–"+format+")", median(samples, of), v[0], v[len(v)-1])
}

func median[S any](samples []S, of func(S) float64) float64 {
	v := sorted(samples, of)
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}

func sorted[S any](samples []S, of func(S) float64) (v []float64) {
	for _, s := range samples {
		v = append(v, of(s))
	}
	slices.Sort(v)
	return v
}

// usage is the servers' counters at a moment.
type usage struct {
	cpu   time.Duration
	syncs float64
}

// used sums the counters of all nodes.
func used(ctx context.Context, c *proc.Cluster, p program) (usage, error) {
	var u usage
	for _, n := range c.Nodes {
		cpu, err := n.CPU()
		if err != nil {
			return u, err
		}
		syncs, err := metric(ctx, n.Client, p.syncMetric)
		if err != nil {
			return u, err
		}
		u.cpu += cpu
		u.syncs += syncs
	}
	return u, nil
}

// metric reads a counter from a node's /metrics, summed over its labels.
func metric(ctx context.Context, addr, name string) (sum float64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	found := false
	lines := bufio.NewReader(resp.Body)
	for {
		line, err := lines.ReadString('\n')
		if rest, ok := strings.CutPrefix(line, name); ok && (rest[0] == ' ' || rest[0] == '{') {
			fields := strings.Fields(rest[strings.LastIndexByte(rest, '}')+1:])
			v, perr := strconv.ParseFloat(fields[0], 64)
			if perr != nil {
				return 0, perr
			}
			sum, found = sum+v, true
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return 0, err
		}
	}
	if !found {
		return 0, fmt.Errorf("%s has no metric %s", addr, name)
	}
	return sum, nil
}
