package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// The targets of an operation. The p99s are multiples of that before it, and the durations multiples of a release's.
const (
	medianWindowMax, worstWindowMax = 3, 10
	loadedDurationMax               = 3
	repairDurationMax               = 1.5
	// idleDurationMax allows for the noise of single runs.
	idleDurationMax = 1.1
)

// impact is what one operation did to the clients of one system. Times are in seconds.
type impact struct {
	Operation string  `json:"operation"`
	Data      string  `json:"data"`
	System    string  `json:"system"`
	Clients   bool    `json:"clients"`
	Repair    bool    `json:"repair"`
	Seconds   float64 `json:"seconds"`

	// LoadShare is the part of its quota that the busiest node used before the operation.
	LoadShare float64   `json:"load_share,omitempty"`
	Before    float64   `json:"p99_before,omitempty"`
	Windows   []float64 `json:"p99_of_windows,omitempty"`
	Failures  Failures  `json:"failures"`
}

// slowdown returns the p99 of the median and of the worst window, as multiples of that before.
func (m impact) slowdown() (median, worst float64) {
	return middle(m.Windows) / m.Before, slices.Max(m.Windows) / m.Before
}

// middle returns the median, or 0 of no values.
func middle(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// judgeImpacts returns Braid's missed speed targets. The error names the operations that failed a request or lost a
// lease, and the repairs that took too long.
func judgeImpacts(impacts []impact) (misses []string, errs error) {
	for _, m := range impacts {
		if m.System != braid {
			continue
		}
		name := m.Operation + " on " + m.Data
		if m.Failures.count() > 0 {
			errs = errors.Join(errs, fmt.Errorf("%s had failures:%s%s", name, details(m.Failures.Errors), details(m.Failures.Unknown)))
		}
		durationMax := float64(loadedDurationMax)
		if m.Clients {
			if median, worst := m.slowdown(); median > medianWindowMax || worst > worstWindowMax {
				misses = append(misses, fmt.Sprintf("%s: the p99 rose %.1f times, and %.1f at worst; want %d and %d", name, median, worst, medianWindowMax, worstWindowMax))
			}
		} else {
			name, durationMax = name+" without clients", idleDurationMax
		}
		released := slices.IndexFunc(impacts, func(other impact) bool {
			return system{name: other.System}.isRelease() && other.Operation == m.Operation && other.Data == m.Data && other.Clients == m.Clients
		})
		if released < 0 {
			continue
		}
		ratio := m.Seconds / impacts[released].Seconds
		text := fmt.Sprintf("%s took %.1f times as long as on %s", name, ratio, impacts[released].System)
		if m.Repair && ratio > repairDurationMax {
			errs = errors.Join(errs, errors.New(text))
		} else if ratio > durationMax {
			misses = append(misses, text)
		}
	}
	return misses, errs
}

// writeImpacts prints a Markdown table with a row for each operation and data set, and a column for each system.
func writeImpacts(out io.Writer, impacts []impact) error {
	type rowID struct{ operation, data string }
	var systems []string
	var rows []rowID
	cells := map[rowID]map[string][]string{}
	for _, m := range impacts {
		if !slices.Contains(systems, m.System) {
			systems = append(systems, m.System)
		}
		id := rowID{m.Operation, m.Data}
		if cells[id] == nil {
			rows, cells[id] = append(rows, id), map[string][]string{}
		}
		cells[id][m.System] = append(cells[id][m.System], m.describe())
	}
	var b strings.Builder
	fmt.Fprintf(&b, "| Operation | Data | %s |\n|---|---|%s\n", strings.Join(systems, " | "), strings.Repeat("---|", len(systems)))
	for _, id := range rows {
		fmt.Fprintf(&b, "| %s | %s |", id.operation, id.data)
		for _, s := range systems {
			fmt.Fprintf(&b, " %s |", strings.Join(cells[id][s], " "))
		}
		b.WriteString("\n")
	}
	b.WriteString("\nA cell has the p99 of the median and of the worst window against the usual one, the duration, and in brackets that without clients.\n")
	if !slices.ContainsFunc(systems, func(name string) bool { return system{name: name}.isRelease() }) {
		b.WriteString("The durations are judged only with -release.\n")
	}
	_, err := io.WriteString(out, b.String())
	return err
}

func (m impact) describe() string {
	if !m.Clients {
		return fmt.Sprintf("(%.1f s)", m.Seconds)
	}
	median, worst := m.slowdown()
	text := fmt.Sprintf("%.1f×, %.1f×, %.1f s", median, worst, m.Seconds)
	if failures := m.Failures.count(); failures > 0 {
		text += fmt.Sprintf(", %d failures", failures)
	}
	return text
}
