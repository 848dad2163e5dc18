package compare

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"braid/cmd/internal/tools/bench"
)

const mib, gib = 1 << 20, 1 << 30

// suite is a list of stages, in groups.
type suite struct {
	groups []group
	// data, if not nil, describes the sizes. Results with another description are not merged.
	data func(params) string
	// anySize allows other clusters than those of 1, 3 and 5 nodes.
	anySize bool
	// braidOnly leaves etcd out, and multiOnly refuses every system without regions.
	braidOnly, multiOnly bool
}

// group is the stages that share their clusters.
type group struct {
	stages []stage
	life   lifecycle
	// once limits the group to one round.
	once bool
	// extraNodes are started beyond the size under which the results are listed.
	extraNodes int
	// delayed gives the clusters the delays of a cloud.
	delayed bool
	// space, if not nil, replaces Sizes.Keys as the size of the key space.
	space func(params) int64
	// flags, if not nil, replaces the flags that divide the key space of a multi-group cluster evenly.
	flags func(params) []string
	// prepare, if not nil, runs on each new cluster.
	prepare func(context.Context, *side) error
}

func (g group) keys(p params) int64 {
	if g.space == nil {
		return p.Keys
	}
	return g.space(p)
}

// stage is what --stages selects.
type stage struct {
	name, about string
	measure     measurement
	// A late stage has its rounds after those of the group's other stages.
	late bool
	// A restarted stage is late, and needs a cluster that was restarted in this round.
	restarted bool
	// A passive stage sends no load.
	passive bool
}

// measurement returns the values of one round.
type measurement func(context.Context, *side) ([]value, error)

// inOrder combines measurements. The first failure ends them.
func inOrder(all ...measurement) measurement {
	return func(ctx context.Context, s *side) (values []value, err error) {
		for _, measure := range all {
			more, err := measure(ctx, s)
			values = append(values, more...)
			if err != nil {
				return values, err
			}
		}
		return values, nil
	}
}

// value is one number of a round.
type value struct {
	name             string
	unit             string
	value            float64
	higher           bool
	goal             float64
	singleGoal       float64
	absolute         bool
	failed           int64
	section          string
	headline         bool // it is in the picture of a long table
	generatorLimited bool
	reads            deviceReads // if zero, those of the whole stage count
	trials           []*Trial    // behind it
}

// params are the sizes of a run, after --scale.
type params struct {
	scale float64
	Sizes
}

// count scales a number.
func (p params) count(full, least int64) int64 { return max(int64(float64(full)*p.scale), least) }

// side is a cluster in a group of stages.
type side struct {
	*servers
	params
	space int64 // keys

	turn     turn
	loaded   []value // results of the bulk load, until they are reported
	large    largeState
	profiles string // Options.Profiles
	plane    *bench.ControlPlane
}

var suites = map[string]suite{
	Readme:     readmeSuite(),
	Summary:    summarySuite(),
	"leases":   leaseSuite(),
	"capacity": capacitySuite(),
	Kubernetes: fixedTrials(DefaultTrialNodes),
	KubeLarge:  kubeLargeSuite(),
	Ceilings:   ceilingsSuite(),
	Failover:   failoverSuite(),
	Latency:    latencySuite(),
}

// Suites lists the names of the suites.
func Suites() []string { return slices.Sorted(maps.Keys(suites)) }

func (s suite) stages() (all []stage) {
	for _, g := range s.groups {
		all = append(all, g.stages...)
	}
	return all
}

func (s suite) stageNames() (names []string) {
	for _, st := range s.stages() {
		names = append(names, st.name)
	}
	return names
}

// StageHelp has a line about each stage of a suite.
func StageHelp(suite string) (text string) {
	for _, st := range suites[suite].stages() {
		text += fmt.Sprintf("  %-20s %s\n", st.name, st.about)
	}
	return text
}
