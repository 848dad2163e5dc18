package compare

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"braid/cmd/internal/tools/bench"
)

// significantReads is in bytes per second. That is some hundreds of waits for the device.
const significantReads = 2 * mib

// Table is what a comparison found.
type Table struct {
	Machine string   `json:"machine"`
	Date    string   `json:"date"`
	Runs    []string `json:"runs"` // commands that measured it
	Rows    []*Row   `json:"rows"`

	Data     string            `json:"data,omitempty"`    // sizes and durations
	Builds   map[string]string `json:"builds,omitempty"`  // by system
	Commits  map[string]string `json:"commits,omitempty"` // by system; reports name only the release
	Failures []Failure         `json:"failures,omitempty"`
	Skipped  string            `json:"skipped,omitempty"` // what this machine cannot measure, and why
	Trials   []*Trial          `json:"trials,omitempty"`  // of Kubernetes, on new clusters
}

// Failure is a measurement that could not be made.
type Failure struct {
	Nodes int    `json:"nodes"`
	Stage string `json:"stage"`
	Error string `json:"error"`
}

func (f Failure) String() string {
	return fmt.Sprintf("%s, %s: %s", f.Stage, nodesText(f.Nodes), f.Error)
}

// Row is one number of all systems.
type Row struct {
	Nodes  int    `json:"nodes"`
	Stage  string `json:"stage"`
	Name   string `json:"name"`
	Unit   string `json:"unit"`
	Higher bool   `json:"higher_is_better"`
	// Goals appear only in JSON, whose released fields must stay.
	// Goal is what braid's value, with many groups, should be as a multiple of etcd's: at least or
	// at most, as Higher says; 0: none. With Absolute it is a bound of the value itself.
	Goal     float64 `json:"goal,omitempty"`
	Absolute bool    `json:"absolute,omitempty"`
	// SingleGoal is the least multiple of single-group mode's value; 0: none.
	SingleGoal float64              `json:"goal_against_single,omitempty"`
	Values     map[string][]float64 `json:"values"` // by system, one a round
	Failed     map[string]int64     `json:"failed,omitempty"`

	Section  string `json:"section,omitempty"`
	Headline bool   `json:"headline,omitempty"`
	// GeneratorLimited lists the systems that the load generator may have held back in some round.
	GeneratorLimited []string `json:"generator_limited,omitempty"`
	// DeviceReadBytes is what the servers read from the device during each of Values; null if that is unknown.
	DeviceReadBytes map[string][]*int64 `json:"device_read_bytes,omitempty"`
	// ReadFromDevice lists the systems that read enough in some round to affect the value.
	ReadFromDevice []string `json:"read_from_device,omitempty"`
}

// HasResults implements Results.
func (t *Table) HasResults() bool { return len(t.Rows) > 0 }

func (t *Table) checkComplete() error {
	if slices.Contains(t.Rows, nil) || slices.Contains(t.Trials, nil) {
		return errors.New("it has an empty row")
	}
	return nil
}

// drop removes the rows of a stage, which has been measured anew.
func (t *Table) drop(nodes int, stage string) {
	t.Rows = slices.DeleteFunc(t.Rows, func(r *Row) bool { return r.Nodes == nodes && r.Stage == stage })
	t.Failures = slices.DeleteFunc(t.Failures, func(f Failure) bool { return f.Nodes == nodes && f.Stage == stage })
	t.Trials = slices.DeleteFunc(t.Trials, func(k *Trial) bool { return k.ClusterNodes == nodes && k.Stage == stage })
}

// rounds counts those that a system has finished of a stage.
func (t *Table) rounds(nodes int, stage, system string) (n int) {
	for _, r := range t.Rows {
		if r.Nodes == nodes && r.Stage == stage {
			n = max(n, len(r.Values[system]))
		}
	}
	return n
}

// add enters a value of a round.
func (t *Table) add(nodes int, stage, system string, v value) {
	i := slices.IndexFunc(t.Rows, func(r *Row) bool { return r.Nodes == nodes && r.Stage == stage && r.Name == v.name })
	if i < 0 {
		i = len(t.Rows)
		t.Rows = append(t.Rows, &Row{Nodes: nodes, Stage: stage, Name: v.name, Unit: v.unit, Higher: v.higher,
			Goal: v.goal, Absolute: v.absolute, SingleGoal: v.singleGoal, Section: v.section, Headline: v.headline, Values: map[string][]float64{}})
	}
	for _, trial := range v.trials {
		trial.ClusterNodes, trial.Stage = nodes, stage
		t.Trials = append(t.Trials, trial)
	}
	r := t.Rows[i]
	r.Values[system] = append(r.Values[system], v.value)
	r.addReads(system, v.reads)
	if v.generatorLimited && !slices.Contains(r.GeneratorLimited, system) {
		r.GeneratorLimited = append(r.GeneratorLimited, system)
	}
	if v.failed > 0 {
		if r.Failed == nil {
			r.Failed = map[string]int64{}
		}
		r.Failed[system] += v.failed
	}
}

// addReads records the reads of a system's last value.
func (r *Row) addReads(system string, reads deviceReads) {
	if reads.took == 0 {
		return
	}
	if r.DeviceReadBytes == nil {
		r.DeviceReadBytes = map[string][]*int64{}
	}
	earlier := make([]*int64, len(r.Values[system])-1)
	copy(earlier, r.DeviceReadBytes[system])
	r.DeviceReadBytes[system] = append(earlier, &reads.bytes)
	if float64(reads.bytes) >= significantReads*max(reads.took.Seconds(), 1) && !slices.Contains(r.ReadFromDevice, system) {
		r.ReadFromDevice = append(r.ReadFromDevice, system)
	}
}

// sort puts rows into the order of the suite; rows of a stage stay as they are.
func (t *Table) sort(stages []string) {
	slices.SortStableFunc(t.Rows, func(a, b *Row) int {
		return cmp.Or(b.Nodes-a.Nodes, slices.Index(stages, a.Stage)-slices.Index(stages, b.Stage))
	})
}

// Against is the spread of the ratios of multi to another system, round by round. If a round is
// missing or has no result, the others cannot stand for it, and it is the ratio of the medians.
func (r *Row) Against(system string) bench.Spread {
	ours, theirs := r.Values[Multi], r.Values[system]
	if len(ours) != len(theirs) || slices.Contains(ours, 0) || slices.Contains(theirs, 0) {
		ours, theirs = []float64{bench.SpreadOf(ours).Median}, []float64{bench.SpreadOf(theirs).Median}
	}
	return bench.RatioOf(ours, theirs)
}

// advantage is Against, inverted for a cost, so that above 1 is always better.
func (r *Row) advantage(system string) bench.Spread {
	s := r.Against(system)
	if r.Higher || s.Median == 0 {
		return s
	}
	return bench.Spread{Median: 1 / s.Median, Least: 1 / s.Most, Most: 1 / s.Least}
}
