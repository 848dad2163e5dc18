package limits

import (
	"context"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	largeKeys       = flag.Int("large.keys", 40_000, "keys of the deleted prefix")
	largeLeaseKeys  = flag.Int("large.lease-keys", 40_000, "keys of the expiring lease")
	largeValueBytes = flag.Int("large.value-bytes", 16, "size of their values")
	largeNodes      = flag.Int("large.nodes", 1, "nodes of the cluster")
	largeArgs       = flag.String("large.args", "", "further server flags, such as --single-group")
	largeTimeout    = flag.Duration("large.timeout", 2*time.Minute, "the client's deadline for the deletion")
)

const (
	largePrefix = "/large/"
	// largeOther is alone in its region, so that no lease record lies there.
	largeOther = "/other"
)

// largeRun is a cluster that loses all keys of largePrefix in one operation.
type largeRun struct {
	*testing.T
	cluster *tc.Cluster
	client  *clientv3.Client
	keys    int
	kill    bool
	single  bool
}

func eachLargeRun(t *testing.T, keys int, test func(*largeRun)) {
	for _, name := range []string{"plain", "kill"} {
		t.Run(name, func(t *testing.T) {
			r := &largeRun{T: t, keys: keys, kill: name == "kill", single: strings.Contains(*largeArgs, "--single-group")}
			args := strings.Fields(*largeArgs)
			if !r.single {
				args = append(args, "--region-split-keys="+fillKey(largePrefix, keys/2)+","+largeOther+","+largeOther+"0")
			}
			r.cluster = newCluster(t, *largeNodes, args...).StartAll()
			r.client = newClient(t, r.cluster.Endpoints()...)
			test(r)
		})
	}
}

func TestLargeDelete(t *testing.T) {
	eachLargeRun(t, *largeKeys, func(r *largeRun) {
		fill(r.T, r.client, largePrefix, r.keys, *largeValueBytes)
		r.check(func() {
			ctx, cancel := context.WithTimeout(r.Context(), *largeTimeout)
			defer cancel()
			resp, err := r.client.Delete(ctx, largePrefix, clientv3.WithPrefix())
			if !r.kill && (err != nil || resp.Deleted != int64(r.keys)) {
				r.Errorf("the deletion returned %v, %v", resp, err)
			}
		})
	})
}

func TestLargeLease(t *testing.T) {
	eachLargeRun(t, *largeLeaseKeys, func(r *largeRun) {
		// Long enough to survive a stall of the fill, and short for small runs.
		lease, err := r.client.Grant(r.Context(), int64(min(max(r.keys/10_000, 10), 30)))
		tc.Must(r.T, err)
		renewing, stop := context.WithCancel(r.Context())
		defer stop()
		tc.Must(r.T, tc.ErrOf(r.client.KeepAlive(renewing, lease.ID)))
		fill(r.T, r.client, largePrefix, r.keys, *largeValueBytes, clientv3.WithLease(lease.ID))
		r.Logf("the times below include up to %d s of TTL", lease.TTL)
		r.check(stop)
		bounds.Eventually(r.T, "the end of the lease", func(ctx context.Context) error {
			resp, err := r.client.TimeToLive(ctx, lease.ID)
			if err == nil && resp.TTL != -1 {
				err = fmt.Errorf("its TTL is %d", resp.TTL)
			}
			return err
		})
	})
}

// check runs the operation and verifies that all keys go at one revision.
func (r *largeRun) check(operation func()) {
	before := r.awaitCount(0, r.keys)
	r.logRSS("after the fill")
	began, done := time.Now(), make(chan struct{})
	go func() {
		defer close(done)
		operation()
	}()
	defer func() { <-done }()
	stopOthers := func() {}
	if r.kill {
		r.killWhileSweeping()
	} else if !r.single {
		stopOthers = r.useOtherRegion()
	}
	func() {
		defer stopOthers()
		<-done
		r.awaitCount(0, 0)
	}()
	r.Logf("%d keys were gone after %v", r.keys, time.Since(began).Round(time.Millisecond))
	r.logRSS("after the operation")
	rev := r.watchDeletions(before + 1)
	r.awaitCount(rev-1, r.keys)
	r.awaitCount(rev, 0)
	r.logRSS("after the watch")
}

func (r *largeRun) logRSS(when string) {
	r.Logf("peak RSS %s: %d MiB", when, peakRSS(r.T, r.cluster.Nodes...)>>20)
}

// awaitCount waits until every node counts want keys at a revision, and returns the current one. No node may ever see
// only some of the keys.
func (r *largeRun) awaitCount(rev int64, want int) (current int64) {
	for _, n := range r.cluster.Nodes {
		c := newClient(r.T, n.Endpoint())
		bounds.Eventually(r.T, fmt.Sprintf("%d keys on %s", want, n.Name), func(ctx context.Context) error {
			resp, err := c.Get(ctx, largePrefix, clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithRev(rev))
			switch {
			case err != nil:
				return err
			case resp.Count != 0 && resp.Count != int64(r.keys):
				r.Fatalf("%s counts %d of %d keys", n.Name, resp.Count, r.keys)
			case resp.Count != int64(want):
				return fmt.Errorf("there are %d", resp.Count)
			}
			current = resp.Header.Revision
			return nil
		})
	}
	return current
}

// useOtherRegion writes and reads a key until stop is called. Every request must succeed.
func (r *largeRun) useOtherRegion() (stop func()) {
	ctx, cancel := context.WithCancel(r.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		requests, slowest := 0, time.Duration(0)
		for ok := true; ok; ok = proc.Wait(ctx, 20*time.Millisecond) == nil {
			for _, op := range []clientv3.Op{clientv3.OpPut(largeOther, "v"), clientv3.OpGet(largeOther)} {
				began := time.Now()
				if _, err := r.client.Do(r.Context(), op); err != nil {
					r.Errorf("another region failed meanwhile: %v", err)
				}
				requests, slowest = requests+1, max(slowest, time.Since(began))
			}
		}
		r.Logf("another region served %d requests meanwhile, the slowest in %v", requests, slowest.Round(time.Millisecond))
	}()
	return func() { cancel(); <-done }
}

// killWhileSweeping kills all nodes once one has deleted a third of the keys, and starts them again.
func (r *largeRun) killWhileSweeping() {
	ctx, cancel := context.WithTimeout(r.Context(), *largeTimeout+waitMax)
	defer cancel()
	var swept float64
	turn := 0
	if err := proc.Poll(ctx, 50*time.Millisecond, func() (ok bool, err error) {
		turn++
		swept, err = tc.Metric(ctx, r.cluster.Nodes[turn%len(r.cluster.Nodes)].ClientURL(), "braid_region_swept_keys_total")
		return int(swept) >= r.keys/3, err
	}); err != nil {
		r.Fatalf("only %.0f keys were swept: %v", swept, err)
	}
	r.logRSS("before the kill")
	tc.Must(r.T, r.cluster.Kill())
	r.Logf("killed all nodes after %.0f swept keys", swept)
	start(r.T, r.cluster)
}

// watchDeletions checks that the next response holds a deletion of each key, in order, and returns their revision.
// It reads the fragments itself, because clientv3 would keep them all.
func (r *largeRun) watchDeletions(from int64) (rev int64) {
	ctx, cancel := context.WithTimeout(r.Context(), *largeTimeout+waitMax)
	defer cancel()
	// After a kill, the old connection may still be backing off, and a raw stream does not wait for it.
	stream, err := pb.NewWatchClient(newClient(r.T, r.cluster.Endpoints()...).ActiveConnection()).Watch(ctx)
	if err == nil {
		err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
			Key: []byte(largePrefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(largePrefix)), StartRevision: from, Fragment: true,
		}}})
	}
	tc.Must(r.T, err)
	for seen := 0; seen < r.keys; {
		resp, err := stream.Recv()
		if err != nil || resp.Canceled {
			r.Fatalf("the watch ended after %d events: %v, %v", seen, resp, err)
		}
		for _, e := range resp.Events {
			if seen == 0 {
				rev = e.Kv.ModRevision
			}
			if e.Type != clientv3.EventTypeDelete || e.Kv.ModRevision != rev || string(e.Kv.Key) != fillKey(largePrefix, seen) {
				r.Fatalf("event %d of revision %d is %v", seen, rev, e)
			}
			seen++
		}
		if !resp.Created && resp.Fragment != (seen < r.keys) {
			r.Fatalf("after %d events, the response has fragment=%v", seen, resp.Fragment)
		}
	}
	return rev
}
