//go:build linux

package shapes

import (
	"context"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/time/rate"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/scrape"
	tc "braid/cmd/tests/testcluster"
)

var layouts = flag.String("layouts", "3x50,7x50,3x5000,7x5000", "the clusters of TestCalls, as members x regions")

const (
	// folders have two keys each, and regions divide them evenly.
	folders      = 5000
	settleRounds = 18
	roundTrip    = 2 * time.Millisecond
)

func folder(i int) string { return fmt.Sprintf("/registry/%04d/", i) }

// TestCalls measures every call of the API at a member without replicas, and on three members.
func TestCalls(t *testing.T) {
	selected := tc.Value(regexp.Compile(*only))(t)
	calls := slices.DeleteFunc(slices.Clone(apiCalls), func(c call) bool { return !selected.MatchString(c.name) })
	header, rows := "| Call |", make([]string, len(calls))
	for layout := range strings.SplitSeq(*layouts, ",") {
		members, regions, _ := strings.Cut(layout, "x")
		header += fmt.Sprintf(" %s members, %s regions |", members, regions)
		t.Run(layout, func(t *testing.T) {
			s := startDistant(t, tc.Value(strconv.Atoi(members))(t), scaled(tc.Value(strconv.Atoi(regions))(t)))
			caller := s.prepareCalls()
			for i, c := range calls {
				cost := caller.measure(c)
				t.Log(c.name, cost)
				rows[i] += fmt.Sprintf(" %v |", cost)
			}
		})
	}
	fmt.Println("Each cell has the entry member's requests to peers, the fastest call in ms, and the CPU of all members in ms.")
	fmt.Printf("%s\n%s|\n", header, strings.Repeat("|---", strings.Count(header, "|")-1))
	for i, c := range calls {
		fmt.Printf("| %s |%s\n", c.name, rows[i])
	}
}

// startDistant starts members that are a round trip apart, and pauses the scheduler. With more than three, clients use one
// that joins after that, and so has no replica. Otherwise they use one that does not lead PD.
func startDistant(t *testing.T, members, regions int) *store {
	var keys, peers []string
	for i := 1; i < regions; i++ {
		keys = append(keys, folder(i*folders/regions))
	}
	// The members share a few cores, and elections would count as the cost of calls.
	c := tc.New(t, bounds, tc.Braid(t), members, "--election-timeout=5000", "--auth-token-ttl=7200", "--region-replicas=3", "--region-split-keys="+strings.Join(keys, ","))
	founders := members
	if members > 3 {
		founders--
	}
	var url string
	for _, n := range c.Nodes {
		url = "http://" + relay(t, n.Peer, roundTrip/2, rate.Inf)
		n.Args, peers = append(n.Args, "--initial-advertise-peer-urls="+url), append(peers, n.Name+"="+url)
	}
	entry := c.Nodes[members-1]
	c.Nodes = c.Nodes[:founders]
	for _, n := range c.Nodes {
		n.InitialCluster = strings.Join(peers[:founders], ",")
	}
	s := &store{Cluster: c.StartAll()}
	bounds.Eventually(t, "the pause", func(context.Context) error { return tc.ErrOf(c.Braid("scheduler", "pause").Result()) })
	if founders < members {
		bounds.Eventually(t, "the addition", func(ctx context.Context) error { return tc.ErrOf(c.KV().MemberAdd(ctx, []string{url})) })
		entry.InitialCluster, entry.Existing = strings.Join(peers, ","), true
		c.StartNodes(entry)
		c.Nodes = append(c.Nodes, entry)
		bounds.Eventually(t, "the promotion", func(ctx context.Context) error { return tc.ErrOf(c.Client(entry).Get(ctx, "/")) })
	} else if entry == c.Leader() {
		entry = c.Nodes[0]
	}
	s.entries = []*proc.Node{entry}
	c.AddUser("app", password, tc.AllKeys)
	c.EnableAuth(password)
	c.LogIn("root", password)
	return s
}

// counters are totals of a cluster.
type counters struct {
	requests, entries float64 // sent by the entry member, and appended to the logs of all
	records           float64 // of the logs, which include truncations
	cpu               time.Duration
}

func (s *store) messagesAndEntries() (c counters) {
	for _, n := range s.Nodes {
		page := tc.Value(scrape.Parse(tc.Value(tc.Fetch(bounds.Context(s.T), nil, n.ClientURL()+"/metrics"))(s.T)))(s.T)
		c.entries += tc.Value(page.Value("braid_raftstore_wal_entries_total"))(s.T)
		c.records += tc.Value(page.Value("braid_raftstore_wal_records_total"))(s.T)
		if n == s.entries[0] {
			c.requests = tc.Value(page.Value(`braid_raftstore_transport_sent_messages_total{kind="request"}`))(s.T)
		}
	}
	return c
}

// count returns what the cluster did while do ran.
func (s *store) count(do func()) (used counters, elapsed time.Duration) {
	before := s.messagesAndEntries()
	cpu, began := s.CPU(), time.Now()
	do()
	cpu, elapsed = s.CPU()-cpu, time.Since(began)
	after := s.messagesAndEntries()
	return counters{after.requests - before.requests, after.entries - before.entries, after.records - before.records, cpu}, elapsed
}

// cost is that of one call.
type cost struct {
	calls             int // how many were measured
	requests, entries float64
	fastest, cpu      time.Duration
}

func (c cost) String() string {
	ms := func(d time.Duration) string {
		if d < 10*time.Millisecond {
			return fmt.Sprintf("%.1f", d.Seconds()*1000)
		}
		return fmt.Sprint(d.Round(time.Millisecond).Milliseconds())
	}
	return fmt.Sprintf("%.0f / %s / %s", c.requests, ms(c.fastest), ms(c.cpu))
}

// measure returns the cost of a call, and checks that a read writes to no log.
func (c *caller) measure(call call) cost {
	t := c.store.T
	ctx, cancel := context.WithCancel(bounds.Context(t))
	defer cancel()
	do := tc.Value(call.prepare(ctx, c))(t)
	tc.Must(t, do()) // fills caches, and finds the leaders
	c.lowerIdle()
	result := c.repeat(call.name, do)
	// A call that proposed anything would append an entry on each of three replicas.
	if !call.writes && result.entries >= 1 {
		t.Errorf("%s: each of %d reads appended %.1f entries to logs", call.name, result.calls, result.entries)
	}
	return result
}

// lowerIdle samples the idle cluster again. Thousands of regions stay awake for long after their last write, and
// subtracting that work would hide the cost of later calls.
func (c *caller) lowerIdle() {
	used, elapsed := c.store.count(func() { tc.Must(c.store.T, proc.Wait(c.store.T.Context(), time.Second/2)) })
	if used.cpu.Seconds()/elapsed.Seconds() < 0.75*c.idle.cpu.Seconds()/c.idleFor.Seconds() {
		c.idle, c.idleFor = c.store.count(func() { tc.Must(c.store.T, proc.Wait(c.store.T.Context(), 2*time.Second)) })
	}
}

// repeat makes a call for a second or so, one at a time, and subtracts what the idle cluster would have used.
func (c *caller) repeat(name string, do func() error) cost {
	n, fastest := 0, time.Hour
	used, elapsed := c.store.count(func() {
		for began := time.Now(); n == 0 || time.Since(began) < time.Second && n < 500; n++ {
			start := time.Now()
			if err := do(); err != nil {
				c.store.T.Fatalf("%s: %v", name, err)
			}
			fastest = min(fastest, time.Since(start))
		}
	})
	idle := float64(elapsed) / float64(c.idleFor)
	return cost{
		calls:    n,
		requests: max(used.requests-idle*c.idle.requests, 0) / float64(n),
		entries:  used.entries / float64(n),
		fastest:  fastest,
		cpu:      max(used.cpu-time.Duration(idle*float64(c.idle.cpu)), 0) / time.Duration(n),
	}
}

// caller is a client of a cluster in which each key has been written twice.
type caller struct {
	*clientv3.Client
	store *store
	// history is the revision before the second writes, which have one revision each.
	history int64
	idle    counters
	idleFor time.Duration
}

func (s *store) prepareCalls() *caller {
	key := func(i int) string { return folder(i/2) + strconv.Itoa(i%2) }
	s.putAll(2*folders, 100, key)
	c := &caller{Client: s.Client(s.entries[0]), store: s, history: s.revision()}
	s.load(2*folders, func(ctx context.Context, c *clientv3.Client, i int) error {
		return tc.ErrOf(c.Put(ctx, key(i*7919%(2*folders)), value(i, 100)))
	})
	s.T.Logf("%+v", s.Stores().Stores)
	// Regions record their writes' order for a while. Whatever goes on for longer counts as work of the idle cluster.
	for range settleRounds {
		c.idle, c.idleFor = s.count(func() { tc.Must(s.T, proc.Wait(s.T.Context(), time.Duration(scaled(5))*time.Second)) })
		if c.idle.records == 0 {
			break
		}
	}
	s.T.Logf("idle for %v: %+v", c.idleFor, c.idle)
	return c
}
