package cases

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/target"
	tc "braid/cmd/tests/testcluster"
)

// leases speaks to a node without retries.
func (s *store) leases(node int) pb.LeaseClient { return pb.NewLeaseClient(s.conns[node]) }

func (s *store) grant(id, ttl int64) {
	s.t.Helper()
	if _, err := s.leases(0).LeaseGrant(bounds.Context(s.t), &pb.LeaseGrantRequest{ID: id, TTL: ttl}); err != nil {
		s.t.Fatalf("lease %d: %v", id, err)
	}
}

// attach puts a key with a lease.
func (s *store) attach(node int, key []byte, lease int64) error {
	_, err := s.kv(node).Put(s.t.Context(), &pb.PutRequest{Key: key, Lease: lease})
	return err
}

// renew renews a lease once.
func (s *store) renew(ctx context.Context, id int64) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	stream, err := s.leases(0).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
		return err
	}
	r, err := stream.Recv()
	if err == nil && r.TTL == 0 {
		err = fmt.Errorf("lease %d has ended", id)
	}
	return err
}

// keepAlive renews a lease until stop is called.
func (s *store) keepAlive(id int64) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var owner sync.WaitGroup
	owner.Go(func() {
		for proc.Wait(ctx, 500*time.Millisecond) == nil {
			if err := s.renew(ctx, id); err != nil && ctx.Err() == nil {
				s.t.Error(err)
				return
			}
		}
	})
	s.t.Cleanup(owner.Wait)
	return func() { cancel(); owner.Wait() }
}

// inParallel calls do for 0 to n-1 from several goroutines and returns the first error.
func inParallel(n, workers int, do func(i int) error) error {
	var next atomic.Int64
	var first atomic.Pointer[error]
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(n) && first.Load() == nil; i = next.Add(1) - 1 {
				if err := do(int(i)); err != nil {
					first.CompareAndSwap(nil, &err)
				}
			}
		})
	}
	wg.Wait()
	if err := first.Load(); err != nil {
		return *err
	}
	return nil
}

// TestLeaseOfManyKeys: the keys of a lease that expires are deleted at one revision, in order, and
// nobody sees some of them.
//
// https://github.com/etcd-io/etcd/issues/9294, https://github.com/etcd-io/etcd/pull/6559
func TestLeaseOfManyKeys(t *testing.T) {
	perLayoutParallel(t, func(t *testing.T, l layout) {
		s := start(t, 3, l)
		n := scaled(3000, 20_000)
		const id, ttl = 7, 15
		s.grant(id, ttl)
		abandon := s.keepAlive(id)
		key := func(i int) []byte { return fmt.Appendf(nil, "%s/%06d", threeKeys[i%3], i) }
		if err := inParallel(n, 64, func(i int) error {
			return s.attach(i%3, key(i), id)
		}); err != nil {
			t.Fatal(err)
		}
		w := s.watch(tc.Within(t, 2*time.Minute), 1, unlimited)
		// Without a start revision, the watch could begin before puts that other nodes acknowledged.
		w.create(&pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: s.revision() + 1, Fragment: true})
		w.created()

		// Each node's reads span the expiry: the first precedes the last renewal, and the last finds no keys.
		count := func(rev int64) *pb.RangeRequest {
			return &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true, Revision: rev}
		}
		var counts [3][]*pb.RangeResponse
		for node := range counts {
			counts[node] = append(counts[node], s.get(node, count(0)))
		}
		reading := tc.Within(t, 3*time.Minute)
		var reads sync.WaitGroup
		for node := range counts {
			reads.Go(func() {
				// Readers save their CPU time for the expiry.
				for waitOr(reading.Done(), ttl*time.Second-200*time.Millisecond); reading.Err() == nil; {
					r, err := s.kv(node).Range(reading, count(0))
					if err != nil {
						t.Errorf("node %d: %v", node, err)
						return
					}
					if counts[node] = append(counts[node], r); r.Count == 0 {
						return
					}
				}
			})
		}
		abandon()
		renewed := time.Now()
		tc.Must(t, s.renew(t.Context(), id))
		var last []byte
		var rev int64
		for got := 0; got < n; {
			r := w.next()
			if r.Canceled {
				t.Fatalf("watch ended: %v", r.CancelReason)
			}
			if got == 0 && time.Since(renewed) < ttl*time.Second {
				t.Errorf("the lease ended %v after it was renewed", time.Since(renewed))
			}
			got += len(r.Events)
			for _, e := range r.Events {
				if rev == 0 {
					rev = e.Kv.ModRevision
				}
				if e.Type != mvccpb.DELETE || e.Kv.ModRevision != rev || bytes.Compare(e.Kv.Key, last) <= 0 {
					t.Fatalf("after %q: %s, the first was at %d", last, event(e), rev)
				}
				last = e.Kv.Key
			}
			if r.Fragment != (got < n) {
				t.Fatalf("fragment=%v after %d of %d events", r.Fragment, got, n)
			}
		}
		reads.Wait()
		for node, seen := range counts {
			if from, to := seen[0].Header.Revision, seen[len(seen)-1].Header.Revision; from >= rev || to < rev {
				t.Errorf("node %d was read from revision %d to %d, but the lease ended at %d", node, from, to, rev)
			}
			for _, r := range seen {
				if at := r.Header.Revision; at < rev && r.Count != int64(n) || at >= rev && r.Count != 0 {
					t.Fatalf("node %d counted %d keys of %d at revision %d; the lease ended at %d", node, r.Count, n, at, rev)
				}
			}
			if c := s.get(node, count(rev-1)).Count; c != int64(n) {
				t.Errorf("node %d counts %d keys of %d just before the expiry", node, c, n)
			}
		}
		info, err := s.leases(0).LeaseTimeToLive(bounds.Context(t), &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})
		if err != nil || info.TTL != -1 || len(info.Keys) != 0 {
			t.Errorf("the lease that ended: %v %v", info, err)
		}
	})
}

// TestReattach: a key belongs to the lease of its last put.
//
// https://github.com/etcd-io/etcd/issues/8185
func TestReattach(t *testing.T) {
	perLayoutParallel(t, func(t *testing.T, l layout) {
		s := start(t, 3, l)
		s.grant(2, 3600)
		s.grant(1, 5)
		abandon := s.keepAlive(1)
		put := func(key string, lease int64) {
			t.Helper()
			tc.Must(t, s.attach(1, []byte(key), lease))
		}
		lives := func(when string) {
			t.Helper()
			for i := range threeKeys {
				if s.get(i, &pb.RangeRequest{Key: []byte(threeKeys[i])}).Count != 1 {
					t.Errorf("%s is gone %s", threeKeys[i], when)
				}
			}
		}
		for _, k := range threeKeys {
			put(k, 1)
			put(k, 2)
		}
		abandon()
		for end := time.Now().Add(time.Minute); ; pause(t, 100*time.Millisecond) {
			r, err := s.leases(0).LeaseTimeToLive(bounds.Context(t), &pb.LeaseTimeToLiveRequest{ID: 1})
			tc.Must(t, err)
			if r.TTL == -1 && r.GrantedTTL == 0 {
				break
			}
			if time.Now().After(end) {
				t.Fatalf("a lease of 5 s has %d s left", r.TTL)
			}
		}
		lives("with its first lease")
		info, err := s.leases(2).LeaseTimeToLive(bounds.Context(t), &pb.LeaseTimeToLiveRequest{ID: 2, Keys: true})
		if err != nil || len(info.Keys) != len(threeKeys) {
			t.Fatalf("the second lease has %q: %v", info.GetKeys(), err)
		}
		if *onEtcd { // it returns them in a map's order
			slices.SortFunc(info.Keys, bytes.Compare)
		}
		for i, k := range info.Keys {
			if string(k) != threeKeys[i] {
				t.Errorf("key %d of the lease is %q", i, k)
			}
		}
		for _, k := range threeKeys {
			put(k, 0)
		}
		tc.Must(t, tc.ErrOf(s.leases(1).LeaseRevoke(bounds.Context(t), &pb.LeaseRevokeRequest{ID: 2})))
		lives("with a lease it had left")
		for _, k := range threeKeys {
			_, err := s.kv(0).Put(bounds.Context(t), &pb.PutRequest{Key: []byte(k), Lease: 999})
			if !refused(err, codes.NotFound, "etcdserver: requested lease not found") {
				t.Errorf("put %s with no lease: %v", k, err)
			}
			_, err = s.kv(0).Put(bounds.Context(t), &pb.PutRequest{Key: []byte(k + "2"), IgnoreLease: true})
			if !refused(err, codes.InvalidArgument, "etcdserver: key not found") {
				t.Errorf("put %s2 with the lease it has: %v", k, err)
			}
		}
	})
}

// TestLeaseStorm: many leases whose time is up together end soon, none early, and writers hardly
// notice.
//
// https://github.com/etcd-io/etcd/issues/9360, https://github.com/etcd-io/etcd/issues/12105,
// https://github.com/etcd-io/etcd/issues/9496
//
// Where the writers keep every processor busy before the storm, what ends leases is taken from them. Then the
// bound is what etcd's writers wait in such a storm on the same machine (-etcd-p99).
//
// In the second form, leaders move just before the time is up. The storms measure latency, so they run beside each
// other but no other test.
func TestLeaseStorm(t *testing.T) {
	for name, moves := range map[string]bool{"leaders stay": false, "leaders move": true} {
		t.Run(name, func(t *testing.T) {
			// One at a time, or the puts of each cluster would also wait for the other's storm.
			perLayout(t, func(t *testing.T, l layout) { leaseStorm(t, l, moves) })
		})
	}
}

func leaseStorm(t *testing.T, l layout, moves bool) {
	s := start(t, 3, l)
	s.pauseScheduler() // the test decides when leaders move
	n := scaled(3000, 100_000)
	ttl := time.Duration(scaled(8, 20)) * time.Second
	// Granting takes longer than a lease may live: each is granted for as long as is missing to the
	// same moment, so that all are due within a second of it.
	longest := ttl + time.Duration(scaled(3, 100))*time.Second
	due := time.Now().Add(longest)
	until := make([]time.Time, n) // at least; the moment before the grant was asked for, and its time
	key := func(i int) []byte { return fmt.Appendf(nil, "%s/lease/%06d", threeKeys[i%3], i) }
	if err := inParallel(n, 128, func(i int) error {
		const shortest = 5 * time.Second
		for id := int64(i + 1); ; id += int64(n) {
			now := time.Now()
			left := due.Sub(now).Truncate(time.Second) + time.Second
			if left < shortest && *full {
				return fmt.Errorf("only %d leases were granted in time", i)
			}
			left = max(left, shortest) // on a slow machine the storm lasts longer
			until[i] = now.Add(left)
			_, err := s.leases(i%3).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: id, TTL: int64(left / time.Second)})
			if err == nil {
				err = s.attach(i/3%3, key(i), id)
			}
			if expired := refused(err, codes.NotFound, "lease not found") && time.Now().After(until[i]); !expired {
				return err
			}
		}
	}); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d leases were made, %v before they are due", n, time.Until(due).Round(time.Second))
	// The first leases may have expired already. The load only puts.
	w := s.watch(tc.Within(t, 6*time.Minute), 1, unlimited)
	w.create(&pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte("z"), StartRevision: 1,
		Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}})
	w.created()
	load := s.writePaced(64, "value", pace())
	pause(t, max(2*time.Second, time.Until(due)-3*time.Second))
	quietTo := time.Now()
	last := slices.MaxFunc(until, time.Time.Compare) // the last lease is due
	if moves {
		took := s.moveRegions()
		t.Logf("all regions were moved in %v", took)
		if took > 5*time.Second {
			t.Errorf("moving the regions took %v", took)
		}
		last = last.Add(time.Second) // a transfer may add an election timeout
	}
	revs := map[int64]bool{}
	var end time.Time
	for got := 0; got < n; {
		r := w.next()
		if r.Canceled {
			t.Fatalf("watch ended: %v", r.CancelReason)
		}
		end = time.Now()
		got += len(r.Events)
		for _, e := range r.Events {
			var i int
			if _, err := fmt.Sscanf(string(e.Kv.Key[len("b/lease/"):]), "%d", &i); err != nil || e.Type != mvccpb.DELETE {
				t.Fatalf("%s: %v", event(e), err)
			}
			if end.Before(until[i]) {
				t.Errorf("%s ended %v early", e.Kv.Key, until[i].Sub(end))
			}
			revs[e.Kv.ModRevision] = true
		}
	}
	late := end.Sub(last)
	pause(t, time.Second)
	load.end()
	load.check(t)
	quiet := quantile(load.took(quietTo.Add(-time.Duration(scaled(2, 5))*time.Second), quietTo), .99)
	t.Logf("the last key was gone %v after its time, %d revisions; the p99 of puts was %v before", late, len(revs), quiet)
	switch {
	case late <= 5*time.Second:
	case *full && late < ttl: // the storm saturates the CPU, so this measures speed
		target.Miss(t, "%s: the last key was gone %v after its time", t.Name(), late)
	default:
		t.Errorf("the last key was gone %v after its time", late)
	}
	checkP99(t, "puts in the storm", load.took(due, end), 64, max(2*quiet, *etcdP99, time.Duration(scaled(100, 10))*time.Millisecond))
	r, err := s.leases(2).LeaseLeases(bounds.Context(t), &pb.LeaseLeasesRequest{})
	if err != nil || len(r.Leases) != 0 {
		t.Errorf("%d leases are left: %v", len(r.GetLeases()), err)
	}
}

// moveRegions moves the leader of every region to the next node and returns how long that took.
func (s *store) moveRegions() time.Duration {
	s.t.Helper()
	before := s.settled(0)
	began := time.Now()
	for _, r := range before.regions {
		tc.Must(s.t, s.braid(r.node, nil, "region", "transfer", fmt.Sprint(r.id), s.Nodes[(r.node+1)%len(s.Nodes)].Name))
	}
	return time.Since(began)
}
