// Command etcdrobustness runs the traffic of etcd's robustness suite against real braid
// processes, does a fault in the midst of it, and hands what the clients and watchers saw to that
// suite's validators, unmodified: linearization of all requests against its model (revisions
// included), every guarantee of watches, and reads of the past against a replay.
//
// The validators learn what became of unanswered requests, and what watchers had to see, from the
// committed order that each node of a test build records in the format of etcd's write-ahead log;
// etcd's own reader reads it. That the nodes recorded the same
// order is checked first.
//
// The key space is split so that the keys of each traffic profile lie in five regions. Nodes live
// in network namespaces, which need root; without them (-loopback) there are no partitions.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"time"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/largecluster"
	"braid/cmd/tests/netns"
)

func main() {
	var o options
	flag.IntVar(&o.rounds, "rounds", 30, "number of rounds of each profile")
	flag.IntVar(&o.nodes, "nodes", largecluster.Members, "number of nodes; the default is the large cluster. Regions have three replicas, so moves need more")
	flag.StringVar(&o.profile, "profile", "", "run only profiles whose name contains this")
	flag.StringVar(&o.fault, "fault", "", "do only faults whose name contains this")
	flag.StringVar(&o.binary, "binary", "", "braid binary that records the committed order (default: built from this repository)")
	flag.Uint64Var(&o.seed, "seed", uint64(time.Now().UnixNano()%1e9), "seed of the first round: which fault, which victim")
	flag.StringVar(&o.dir, "dir", "", "folder for data and reports (default: a temporary one)")
	flag.BoolVar(&o.loopback, "loopback", false, "no network namespaces, and so no partitions")
	flag.BoolVar(&o.churn, "churn", false, "split, merge and move regions throughout each round, before, during and after its fault")
	flag.BoolVar(&o.keepGoing, "keep-going", false, "go on after a failed round")
	flag.DurationVar(&o.limit, "limit", 0, "begin no round after this long (0: no limit)")
	flag.IntVar(&o.slowMax, "slow", 3, "how many rounds in a row may be too slow to count")
	check := flag.String("check", "", "judge the report of a round in this folder again, and exit")
	flag.Parse()
	if *check != "" {
		if err := recheck(*check); err != nil {
			fmt.Fprintln(os.Stderr, "etcdrobustness:", err)
			os.Exit(1)
		}
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	failed, err := run(ctx, o)
	if err != nil {
		fmt.Fprintln(os.Stderr, "etcdrobustness:", err)
		os.Exit(2)
	}
	if failed > 0 {
		os.Exit(1)
	}
}

type options struct {
	nodes     int
	rounds    int
	profile   string
	fault     string
	binary    string
	seed      uint64
	dir       string
	loopback  bool
	churn     bool
	keepGoing bool
	limit     time.Duration
	slowMax   int
}

func run(ctx context.Context, o options) (failed int, err error) {
	if o.nodes < replicas {
		return 0, fmt.Errorf("-nodes must be at least %d", replicas)
	}
	if o.binary == "" {
		if o.binary, err = etcdbin.RecordingBraid(); err != nil {
			return 0, err
		}
	}
	if o.dir == "" {
		if o.dir, err = os.MkdirTemp("", "braid-etcdrobustness-"); err != nil {
			return 0, err
		}
	}
	var chosen []fault.Kind
	for _, f := range faults {
		if strings.Contains(string(f), o.fault) && !(o.loopback && f.Partitions()) && !(o.nodes == replicas && f.Moves()) &&
			!(o.churn && f.FollowsRegion()) {
			chosen = append(chosen, f)
		}
	}
	if len(chosen) == 0 {
		return 0, fmt.Errorf("no fault that is possible with these flags is called %q", o.fault)
	}
	var net *netns.Net
	if o.loopback {
		fmt.Println("nodes share the loopback interface; no partitions")
	} else {
		if net, err = netns.New(o.nodes); err != nil {
			return 0, fmt.Errorf("%w (-loopback does without)", err)
		}
		defer func() {
			if cerr := net.Close(); err == nil {
				err = cerr
			}
		}()
		fmt.Println("each node in a network namespace of its own")
	}
	started := time.Now()
	any, merges := false, 0
	seed := o.seed // continues across profiles, so that short runs cover all faults
	for _, p := range profiles {
		if !strings.Contains(p.name, o.profile) {
			continue
		}
		any = true
		var total tally
		slow := 0
		for ; total.rounds < o.rounds && ctx.Err() == nil && (o.limit == 0 || time.Since(started) < o.limit); seed++ {
			r := &round{nodes: o.nodes, churn: o.churn, bin: o.binary, net: net, profile: p, seed: seed, fault: chosen[seed%uint64(len(chosen))]}
			r.dir = filepath.Join(o.dir, fmt.Sprintf("%s-%d", p.name, seed))
			err := r.run(ctx)
			if ctx.Err() != nil {
				break
			}
			fmt.Printf("%s %d, seed %d, %s: %s\n", p.name, total.rounds+1, seed, r.fault, r.line())
			if err != nil {
				failed++
				total.rounds++
				fmt.Printf("  FAILED: %v\n  files: %s\n  again: -churn=%t -nodes %d -rounds 1 -profile %s -seed %d -fault %q\n", err, r.dir, o.churn, o.nodes, p.name, seed, r.fault)
				if !o.keepGoing || errors.Is(err, errWatcherStuck) {
					return failed, nil
				}
				continue
			}
			if err := os.RemoveAll(r.dir); err != nil {
				return failed, err
			}
			if r.writesPerSecond < writesMin {
				// A busy machine proves nothing, and nothing against the store.
				if slow++; slow > o.slowMax {
					return failed, fmt.Errorf("%d rounds in a row with fewer than %d acknowledged writes/s before the fault", slow, writesMin)
				}
				fmt.Println("  too slow to count; again")
				continue
			}
			slow = 0
			merges += r.churned.Merges
			total.add(r)
		}
		fmt.Println(total.line(p))
		if bad := total.idle(p); total.rounds > 0 && bad != "" {
			return failed, fmt.Errorf("%s: %s", p.name, bad)
		}
	}
	if !any {
		return failed, fmt.Errorf("no profile is called %q", o.profile)
	}
	if o.churn && merges == 0 && failed == 0 {
		return 0, errors.New("no merge completed in any round")
	}
	fmt.Printf("%s, %d failed\n", time.Since(started).Round(time.Second), failed)
	return failed, nil
}
