package large

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
)

const passed, failed, interrupted = "passed", "FAILED", "interrupted"

// result is the last run of a stage. A stage that only misses targets has passed.
type result struct {
	Outcome string
	Seconds float64
	// Build is the beginning of the binary's SHA-256.
	Build   string
	Figures []figure
	Misses  []string
}

type figure struct {
	Name, Unit string
	Value      float64
	// Noise is the uncertainty of the value, if known.
	Noise float64 `json:",omitempty"`
	// GrowthMax, if set, limits the ratio to the same figure at a tenth of the size.
	GrowthMax float64 `json:",omitempty"`
}

func (f figure) String() string {
	if f.Noise > 0 {
		return fmt.Sprintf("%.2f ± %.2f %s", f.Value, f.Noise, f.Unit)
	}
	return fmt.Sprintf("%.2f %s", f.Value, f.Unit)
}

// exceeds reports whether f is above a multiple of base by more than the noise of both.
func (f figure) exceeds(factor float64, base figure) bool {
	return f.Value-f.Noise > factor*(base.Value+base.Noise)
}

// growth describes the ratio of f to the same figure at a tenth of the size.
func (f figure) growth(tenth figure) (ratio string, missed bool) {
	switch {
	case f.GrowthMax == 0:
		return "", false
	case tenth.Value == 0 && tenth.Noise == 0:
		return "not compared", false
	}
	ratio = fmt.Sprintf("%.2f", f.Value/cmp.Or(tenth.Value, tenth.Noise)) // a cost may vanish in the noise
	missed = f.exceeds(f.GrowthMax, tenth)
	if !missed && f.Value > f.GrowthMax*tenth.Value {
		ratio += ", too noisy to judge"
	}
	return ratio, missed
}

// The limits on growth with ten times the data, for the CPU time of a request and of a key of a bulk operation.
const requestGrowthMax, keyGrowthMax = 2, 1.5

// compare returns a table of a run's results beside those of a run at a tenth of its size, and all missed targets.
func compare(steps []step, run, tenth state) (table string, misses []string) {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "STAGE\tFIGURE\tVALUE\tAT A TENTH\tRATIO")
	for _, s := range steps {
		r, ran := run.Results[s.name]
		if !ran {
			fmt.Fprintf(w, "%s\tnot run\t\t\t\n", s.name)
			continue
		}
		small := tenth.Results[s.name]
		var otherBuild string
		if small.Build != "" && small.Build != r.Build {
			otherBuild = "build " + small.Build
		}
		fmt.Fprintf(w, "%s\t%s, build %s\t%.0f s\t%s\t\n", s.name, r.Outcome, r.Build, r.Seconds, otherBuild)
		for _, miss := range r.Misses {
			misses = append(misses, s.name+": "+miss)
		}
		for _, f := range r.Figures {
			var base figure
			var before string
			i := slices.IndexFunc(small.Figures, func(g figure) bool { return g.Name == f.Name })
			if i >= 0 && small.Outcome == passed {
				base = small.Figures[i]
				before = base.String()
			}
			ratio, missed := f.growth(base)
			if missed {
				misses = append(misses, fmt.Sprintf("%s: %s is %s times that at a tenth, over %v", s.name, f.Name, ratio, f.GrowthMax))
			}
			fmt.Fprintf(w, "\t%s\t%v\t%s\t%s\n", f.Name, f, before, ratio)
		}
	}
	_ = w.Flush() // a strings.Builder never fails
	return text.String(), misses
}
