// Command overload sends Braid and etcd more than they can serve, and prints what their clients experience.
// README.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"braid/cmd/tests/cpuquota"
	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/target"
	tc "braid/cmd/tests/testcluster"
)

// options are the settings of a run.
type options struct {
	duration, warmUp, joinTime time.Duration
	scale                      float64 // of the number of a flood's clients
	clientsPerConnection       int
	cores                      float64 // of a small node
	cgroup                     string
	production                 bool
	braidFlags                 []string
	note                       func(format string, args ...any)
}

func defaults() options {
	return options{duration: 12 * time.Second, warmUp: 3 * time.Second, joinTime: 100 * time.Second, scale: 1, clientsPerConnection: 10, cores: 0.135}
}

func (o options) clients(n int) int { return max(int(float64(n)*o.scale), 1) }

func main() {
	exitIfFlood()
	misses, err := run()
	os.Exit(target.Report(os.Stderr, "overload", misses, err))
}

// run returns the missed speed targets. The error includes the other missed targets.
func run() (misses []string, err error) {
	o := defaults()
	pattern := flag.String("run", "", "run only the inputs that match this regular expression")
	list := flag.Bool("list", false, "list the selected inputs and exit")
	which := flag.String("system", "both", "braid, etcd or both")
	release := flag.String("release", "", "compare Braid with this release too: previous, a version such as 0.6, or a commit")
	rounds := flag.Int("rounds", 1, "times to run each input; with -release, Braid's median is compared with the release's")
	format := flag.String("format", "text", "text, markdown or json")
	keep := flag.String("keep", "", "keep logs, the doctor's reports and results.json in this new directory")
	braidFlags := flag.String("braid-flags", "", "further flags of Braid's nodes, separated by spaces")
	flag.DurationVar(&o.duration, "duration", o.duration, "time of each measurement")
	flag.DurationVar(&o.warmUp, "warm-up", o.warmUp, "time under load before each measurement")
	flag.DurationVar(&o.joinTime, "join-time", o.joinTime, "time under load after the first node is added")
	flag.Float64Var(&o.scale, "scale", o.scale, "factor on the number of every flood's clients and watchers")
	flag.IntVar(&o.clientsPerConnection, "clients-per-connection", o.clientsPerConnection, "clients of a flood that share a connection")
	flag.Float64Var(&o.cores, "cpu-quota", o.cores, "cores of a small node")
	flag.StringVar(&o.cgroup, "cgroup", "", "directory of the cgroup in which to create one child per small node (default: this process's)")
	flag.BoolVar(&o.production, "production", false, tc.ProductionUsage)
	operate := flag.Bool("operations", false, "measure what steady clients feel of an operator's commands, in place of the inputs; -run selects operations")
	var plan lifePlan
	plan.registerFlags()
	flag.Parse()

	if *operate && !isSet("cpu-quota") {
		o.cores = operatedCores
	}
	matching, err := regexp.Compile(*pattern)
	if err != nil {
		return nil, fmt.Errorf("-run: %w", err)
	}
	selected := slices.DeleteFunc(slices.Clone(inputs), func(in input) bool { return !matching.MatchString(in.name) || in.braidOnly && *which == etcd })
	if *operate {
		selected = nil
		if err := plan.choose(matching); err != nil {
			return nil, err
		}
	}
	write := formats[*format]
	switch {
	case flag.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q; select inputs with -run", flag.Arg(0))
	case len(selected) == 0 && !*operate:
		return nil, fmt.Errorf("no input for -system %s matches %q; -list shows them", *which, *pattern)
	case write == nil:
		return nil, fmt.Errorf("-format must be text, markdown or json, not %q", *format)
	case o.duration < time.Second || o.warmUp < 0 || o.joinTime < joinWindow:
		return nil, fmt.Errorf("-duration must be at least 1s, -warm-up at least 0s, and -join-time at least %s", joinWindow)
	case !(o.scale > 0 && o.scale <= 100) || o.clientsPerConnection < 1 || !(o.cores >= cpuquota.Min):
		return nil, fmt.Errorf("-scale must be above 0 and at most 100, -clients-per-connection at least 1, and -cpu-quota at least %g", cpuquota.Min)
	case *rounds < 1:
		return nil, errors.New("-rounds must be at least 1")
	case *release != "" && *which == etcd:
		return nil, errors.New("-release needs -system braid or both")
	case *operate && (*rounds > 1 || *format != "text"):
		return nil, errors.New("-operations has one round, and prints a Markdown table; -keep saves its JSON")
	case *list:
		for _, op := range plan.operations {
			fmt.Printf("%-13s %s\n", op.name, op.about)
		}
		for _, in := range selected {
			fmt.Printf("%-13s %s\n", in.name, in.about)
		}
		return nil, nil
	}
	if *operate || slices.ContainsFunc(selected, func(in input) bool { return in.small }) {
		if _, err := o.quotas(); err != nil {
			return nil, fmt.Errorf("%w; -run '^[CDE]' selects the inputs that need none", err)
		}
	}
	systems, err := findSystems(*which)
	if err != nil {
		return nil, err
	}
	if *release != "" {
		s, err := findRelease(*release)
		if err != nil {
			return nil, fmt.Errorf("-release: %w", err)
		}
		systems = append(systems, s)
	}
	dir := *keep
	if dir == "" {
		if dir, err = os.MkdirTemp("", "braid-overload-"); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	} else if err := os.Mkdir(dir, 0o755); err != nil { // old logs would be counted
		return nil, fmt.Errorf("-keep: %w", err)
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	began := time.Now()
	o.braidFlags = strings.Fields(*braidFlags)
	o.note = func(format string, args ...any) {
		fmt.Fprintf(os.Stderr, "[%3.0f s] %s\n", time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}
	if *operate {
		impacts, err := plan.measure(ctx, systems, o, dir)
		misses, failure := judgeImpacts(impacts)
		return misses, errors.Join(err, failure, writeImpacts(os.Stdout, impacts), saveResults(dir, impacts))
	}
	outcomes := runAll(ctx, selected, systems, *rounds, o, dir)
	misses, failure := summarize(outcomes)
	return misses, errors.Join(ctx.Err(), failure, write(os.Stdout, outcomes), saveResults(dir, outcomes))
}

func isSet(name string) (set bool) {
	flag.Visit(func(f *flag.Flag) { set = set || f.Name == name })
	return set
}

// runAll runs one cluster at a time. If ctx ends, it returns the finished rounds.
func runAll(ctx context.Context, selected []input, systems []system, rounds int, o options, dir string) (outcomes []outcome) {
	release := slices.IndexFunc(systems, system.isRelease)
	for _, in := range selected {
		results, order := map[string][]*result{}, slices.Clone(systems)
		for round := range rounds {
			named := in
			if rounds > 1 {
				named.name = fmt.Sprint(in.name, "-", round+1)
			}
			latest := map[string]*result{}
			for _, s := range order {
				if s.name != etcd || !in.braidOnly {
					latest[s.name] = named.measure(ctx, s, o, filepath.Join(dir, named.name, s.name))
					results[s.name] = append(results[s.name], latest[s.name])
				}
				if ctx.Err() != nil {
					return outcomes
				}
			}
			outcomes = append(outcomes, judge(named, latest[braid], latest[etcd]))
			slices.Reverse(order) // so that a drift of the machine favours no system
		}
		if release >= 0 {
			name := systems[release].name
			outcomes = append(outcomes, compareWithRelease(in, results[braid], name, results[name]))
		}
	}
	return outcomes
}

const braid, etcd = "braid", "etcd"

// system is a server under test.
type system struct{ name, bin string }

func findSystems(which string) (systems []system, err error) {
	find := map[string]func() (string, error){braid: etcdbin.Braid, etcd: etcdbin.Etcd}
	for _, name := range []string{braid, etcd} {
		if which == "both" || which == name {
			bin, err := find[name]()
			if err != nil {
				return nil, err
			}
			systems = append(systems, system{name, bin})
		}
	}
	if systems == nil {
		return nil, fmt.Errorf("-system must be braid, etcd or both, not %q", which)
	}
	return systems, nil
}

func saveResults[T outcome | impact](dir string, results []T) error {
	f, err := os.Create(filepath.Join(dir, "results.json"))
	if err != nil {
		return err
	}
	return errors.Join(writeJSON(f, results), f.Close())
}
