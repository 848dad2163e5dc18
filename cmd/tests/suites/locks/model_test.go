//go:build linux

package locks

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	seedFlag = flag.Uint64("seed", 0, "seed of the callers and faults of TestContract; 0 draws one")
	rounds   = flag.Int("rounds", 1, "how often TestContract pauses, stops and kills a member")
)

const (
	callers = 12
	// grantsBetweenFaults is the progress that the callers must make before each fault.
	grantsBetweenFaults = 30
	// pauseMax exceeds the election timeout, so that some pauses move leaders.
	pauseMax = 2500 * time.Millisecond
	// errorsMax keeps the report of a broken run readable.
	errorsMax = 10
)

// Counted events that every run must have.
const (
	granted    = "granted"
	proclaimed = "proclaimed"
	observed   = "observed"
	canceled   = "Canceled"
)

// model runs callers and faults, and collects what the store's history must show.
type model struct {
	*cluster
	faulty atomic.Int64 // the member of the current or last fault

	mu           sync.Mutex
	sessions     map[string]*session // by key
	kills        []int               // by member
	counts       map[string]int
	expectations []func(history) error
}

// TestContract checks the contract in docs/design/locks.md.
func TestContract(t *testing.T) {
	t.Parallel()
	seed := *seedFlag
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("repeat with: go test ./suites/locks -run TestContract -seed %d -rounds %d", seed, *rounds)
	for stream, auth := range []bool{false, true} {
		t.Run(fmt.Sprint("auth=", auth), func(t *testing.T) {
			t.Parallel()
			m := &model{cluster: start(t, auth, "--auth-token-ttl=1"), sessions: map[string]*session{}, counts: map[string]int{}}
			m.kills = make([]int, len(m.Nodes))
			m.run(rand.New(rand.NewPCG(seed, uint64(stream))))
			m.check()
		})
	}
}

func (m *model) run(rng *rand.Rand) {
	t := m.T
	var background, calling sync.WaitGroup
	observing, stopObserving := context.WithCancel(t.Context())
	defer background.Wait()
	defer stopObserving()
	type observer struct {
		member int
		name   string
	}
	leaders := map[observer]string{} // belongs to m.mu
	for member := range m.conns {
		for _, name := range electionNames {
			seen := func(key string) { m.locked(func() { leaders[observer{member, name}] = key }) }
			background.Go(func() { m.observe(observing, member, name, seen) })
		}
	}
	// Keys that may stay would otherwise block the callers.
	background.Go(func() {
		for proc.Wait(observing, holdMax) == nil {
			if _, err := m.leftKeys(); err != nil {
				t.Error(err)
			}
		}
	})

	var stopped atomic.Bool
	defer calling.Wait()
	defer stopped.Store(true)
	for range callers {
		c := &caller{m, rand.New(rand.NewPCG(rng.Uint64(), rng.Uint64()))}
		calling.Go(func() {
			for !stopped.Load() {
				if err := c.runSession(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	faults := []func(member int){
		func(member int) { m.pause(member, time.Duration(rng.Int64N(int64(pauseMax)))) }, m.stopAndStart, m.killAndStart,
	}
	for range *rounds {
		for _, i := range rng.Perm(len(faults)) {
			m.awaitProgress()
			member := rng.IntN(len(m.Nodes))
			m.faulty.Store(int64(member))
			faults[i](member)
		}
	}
	m.awaitProgress()
	stopped.Store(true)
	calling.Wait()
	m.awaitCleanup()

	for _, name := range electionNames {
		last := m.newClaim(election, name)
		m.locked(func() { m.sessions[last.key()] = &session{claim: last} })
		tc.Must(t, m.retry(func(ctx context.Context, conn *grpc.ClientConn) error { return tc.ErrOf(last.acquire(ctx, conn)) }))
		bounds.Eventually(t, "observers see the last leader", func(context.Context) (err error) {
			m.locked(func() {
				for member := range m.conns {
					if key := leaders[observer{member, name}]; key != last.key() {
						err = fmt.Errorf("member %d shows %s, not %s", member, key, last.key())
					}
				}
			})
			return err
		})
	}
}

func (m *model) pause(member int, d time.Duration) {
	tc.Must(m.T, m.Nodes[member].Pause())
	tc.Must(m.T, errors.Join(proc.Wait(m.T.Context(), d), m.Nodes[member].Resume()))
}

func (m *model) stopAndStart(member int) {
	m.StopNodes(m.Nodes[member])
	m.StartNodes(m.Nodes[member])
}

func (m *model) killAndStart(member int) {
	m.KillNodes(m.Nodes[member])
	m.locked(func() { m.kills[member]++ })
	m.StartNodes(m.Nodes[member])
}

// awaitProgress also checks for stranded keys, which a later kill would excuse.
func (m *model) awaitProgress() {
	m.awaitCleanup()
	var before int
	m.locked(func() { before = m.counts[granted] })
	bounds.Eventually(m.T, "the callers make progress", func(context.Context) (err error) {
		m.locked(func() {
			if grants := m.counts[granted] - before; grants < grantsBetweenFaults {
				err = fmt.Errorf("%d grants", grants)
			}
		})
		return err
	})
	m.awaitCleanup()
}

// awaitCleanup fails unless the keys of the sessions that have finished go.
func (m *model) awaitCleanup() {
	awaited := tc.Value(m.leftKeys())(m.T)
	bounds.Eventually(m.T, "calls that have ended strand no key", func(context.Context) error {
		left, err := m.leftKeys()
		for key := range awaited {
			if left[key] {
				return fmt.Errorf("%s stays", key)
			}
		}
		return err
	})
}

// leftKeys returns the keys of finished sessions that must still go. It revokes the leases of those that may stay.
func (m *model) leftKeys() (map[string]bool, error) {
	var kvs []*mvccpb.KeyValue
	finished := map[string]*session{}
	m.locked(func() { // before the read, so that a key is not one that its caller has released since
		for key, s := range m.sessions {
			if s.finished {
				finished[key] = s
			}
		}
	})
	err := m.retry(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		kvs, _, err = keys(ctx, conn)
		return err
	})
	if err != nil {
		return nil, err
	}
	left := map[string]bool{}
	for _, kv := range kvs {
		s := finished[string(kv.Key)]
		if s == nil {
			continue
		}
		reason, err := m.mayStrand(s)
		if err != nil {
			return nil, err
		}
		if reason == "" {
			left[s.key()] = true
			continue
		}
		m.count("key left: " + reason)
		if err := m.revoke(s); err != nil {
			return nil, err
		}
	}
	return left, nil
}

func (m *model) check() {
	t := m.T
	t.Log(m.counts)
	for _, event := range []string{granted, proclaimed, observed, canceled} {
		if m.counts[event] == 0 {
			t.Errorf("nothing was %s", event)
		}
	}
	h, failures := m.readHistory(), 0
	for _, expectation := range m.expectations {
		if err := expectation(h); err != nil {
			t.Error(err)
			if failures++; failures == errorsMax {
				return
			}
		}
	}
}

func (m *model) readHistory() history {
	t := m.T
	end := tc.Value(m.KV().Put(bounds.Context(t), root+"end", ""))(t).Header.Revision
	all := &pb.WatchCreateRequest{Key: []byte(root), RangeEnd: []byte(rootEnd), StartRevision: 1}
	var events []*mvccpb.Event
	// Tokens last only a second, so one can expire before the watch begins.
	tc.Must(t, m.retry(func(ctx context.Context, conn *grpc.ClientConn) error {
		watch, err := pb.NewWatchClient(conn).Watch(ctx)
		if err != nil {
			return err
		}
		if err := watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: all}}); err != nil {
			return err
		}
		for events = nil; len(events) == 0 || events[len(events)-1].Kv.ModRevision < end; {
			resp, err := watch.Recv()
			if err != nil {
				return err
			}
			if resp.Canceled {
				return fmt.Errorf("failed to read the history: %v", resp)
			}
			events = append(events, resp.Events...)
		}
		return nil
	}))
	return newHistory(events)
}

func (m *model) locked(do func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	do()
}

func (m *model) count(event string) { m.locked(func() { m.counts[event]++ }) }

// expect adds a check that runs when all callers have ended.
func (m *model) expect(what string, check func(history) error) {
	m.locked(func() {
		m.expectations = append(m.expectations, func(h history) error {
			if err := check(h); err != nil {
				return fmt.Errorf("%s: %w", what, err)
			}
			return nil
		})
	})
}

// retry repeats a request of the user at a member without a fault, until it succeeds.
func (m *model) retry(request func(context.Context, *grpc.ClientConn) error) error {
	return bounds.Retry(m.T.Context(), func(ctx context.Context) error {
		member := (int(m.faulty.Load()) + 1) % len(m.conns)
		ctx, err := m.logIn(ctx, member)
		if err != nil {
			return err
		}
		return request(ctx, m.conns[member])
	})
}

func (m *model) revision() (rev int64, err error) {
	err = m.retry(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		_, rev, err = keys(ctx, conn)
		return err
	})
	return rev, err
}
