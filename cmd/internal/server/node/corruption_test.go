package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/corruption/repair"
	"braid/cmd/internal/corruption/verify"
	"braid/mvcc"
)

func checkOften(c *config.Config) { c.CorruptCheckTime = 30 * time.Millisecond }

// blobValue is incompressible and fills a block of a blob file.
func blobValue(seed byte) string {
	value := make([]byte, 64<<10)
	rand.NewChaCha8([32]byte{seed}).Read(value)
	return string(value)
}

// putApplied writes a key, and waits until all running nodes can read it.
func (n *testNode) putApplied(key, value string) {
	n.t.Helper()
	n.eventually("a put succeeds", func() bool {
		return second(n.kv.Put(within(n.t), &pb.PutRequest{Key: []byte(key), Value: []byte(value)})) == nil
	})
	for _, x := range n.nodes {
		if x.n != nil {
			n.eventually("the put is readable", func() bool { return x.readsBack(key, value) })
		}
	}
}

// readsBack reports whether a read succeeded. A wrong value fails the test.
func (n *testNode) readsBack(key, want string) bool {
	n.t.Helper()
	resp, err := n.kv.Range(within(n.t), &pb.RangeRequest{Key: []byte(key)})
	if err == nil && (len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != want) {
		n.t.Fatalf("%s returned a wrong value for %q", n.cfg.Name, key)
	}
	return err == nil
}

// editStateFiles rewrites the matching engine files of a stopped node.
func (n *testNode) editStateFiles(pattern string, edit func([]byte)) {
	files, err := filepath.Glob(filepath.Join(n.cfg.DataDir, "state", pattern))
	n.noError(err)
	for _, file := range files {
		data, err := os.ReadFile(file)
		n.noError(err)
		edit(data)
		n.noError(os.WriteFile(file, data, 0o600))
	}
}

// flipInValue damages the stored copies of a blobValue, and no other data.
func (n *testNode) flipInValue(value string) {
	n.editStateFiles("*", func(data []byte) {
		// One early bit: Pebble searches a bad block for a single flip, which is otherwise slow.
		mark := []byte(value[:32])
		for i := bytes.Index(data, mark); i >= 0; i = bytes.Index(data, mark) {
			data[i] ^= 1
		}
	})
}

// flipInTables damages the first block of each table, which holds the replicas' positions.
func (n *testNode) flipInTables() { n.editStateFiles("*.sst", func(data []byte) { data[10] ^= 1 }) }

// diverge changes a key's value in this node's engine only, with valid checksums.
func (n *testNode) diverge(key, value string) {
	v, _, err := n.n.engine.Get([]byte(key), mvcc.Latest)
	n.noError(err)
	v.Value = []byte(value)
	b := n.n.engine.NewBatch()
	n.noError(errors.Join(b.Put(&v), b.Commit(), b.Close()))
}

// restartIfAsked does what the braid command does.
func (n *testNode) restartIfAsked() {
	select {
	case err := <-n.n.Done():
		if !errors.Is(err, repair.ErrRestart) {
			n.t.Fatalf("%s failed: %v", n.cfg.Name, err)
		}
		n.noError(n.conn.Close())
		if err := n.n.Stop(within(n.t)); !errors.Is(err, mvcc.ErrCorrupt) {
			n.noError(err)
		}
		n.n = nil
		n.start(n)
	default:
	}
}

// repaired reports whether a repair is complete and the node's own engine has the value.
func (n *testNode) repaired(key, want string) bool {
	n.restartIfAsked()
	if r := n.n.repair.Store.Record(); r.Repaired.IsZero() || len(r.Quarantined) > 0 {
		return false
	}
	v, _, err := n.n.engine.Get([]byte(key), mvcc.Latest)
	return err == nil && string(v.Value) == want
}

func (n *testNode) verifyStopped() []verify.Problem {
	result, err := verify.Run(within(n.t), n.cfg.DataDir, func(string, int64, int64) {})
	n.noError(err)
	return result.Problems
}

func (n *testNode) awaitCorruptAlarm(span mvcc.Span) {
	n.t.Helper()
	n.eventually("CORRUPT is raised and names the range", func() bool {
		for _, e := range n.logs.FilterMessage("region is corrupt").All() {
			if e.ContextMap()["range"] == span.String() {
				return slices.ContainsFunc(n.n.users.Alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT })
			}
		}
		return false
	})
	n.eventually("writes are refused", func() bool {
		return errors.Is(second(n.kv.Put(within(n.t), &pb.PutRequest{Key: []byte("b")})), rpctypes.ErrGRPCCorrupt)
	})
}

func TestChecksumFailureHeals(t *testing.T) {
	if testing.Short() {
		t.Skip("runs clusters")
	}
	inEachMode(t, func(t *testing.T, mode func(*config.Config)) {
		c := newCluster(t, 3, mode)
		c.start(c.nodes...)
		a, z := blobValue(1), blobValue(2)
		c.nodes[0].putApplied("a", a)
		c.nodes[0].putApplied("z", z)
		for i, damage := range []func(*testNode){func(n *testNode) { n.flipInValue(z) }, (*testNode).flipInTables} {
			n := c.nodes[i]
			c.stop(n)
			if p := n.verifyStopped(); len(p) > 0 {
				t.Fatalf("before the damage: %v", p)
			}
			if damage(n); len(n.verifyStopped()) == 0 {
				t.Fatal("verify missed the damage")
			}
			c.start(n)
			c.eventually("the node is repaired", func() bool {
				n.restartIfAsked()
				return n.readsBack("a", a) && n.readsBack("z", z) && n.repaired("z", z) && n.repaired("a", a)
			})
			n.putApplied("zz", fmt.Sprint(i))
		}
		c.stop(c.nodes...)
		for _, n := range c.nodes {
			if p := n.verifyStopped(); len(p) > 0 || n.logs.FilterMessage("alarm raised").Len() > 0 {
				t.Errorf("%s raised an alarm or is still damaged: %v", n.cfg.Name, p)
			}
		}
	})
}

func TestDivergedReplicaHeals(t *testing.T) {
	inEachMode(t, func(t *testing.T, mode func(*config.Config)) {
		c := newCluster(t, 3, mode, checkOften)
		c.start(c.nodes...)
		c.nodes[0].putApplied("z", "right")
		for _, leader := range []bool{true, false} {
			n := c.replicaOf("z", leader)
			n.diverge("z", "wrong")
			c.eventually("the replica is rebuilt", func() bool { return n.repaired("z", "right") })
			for _, x := range c.nodes {
				c.eventually("the value is readable", func() bool { return x.readsBack("z", "right") })
			}
			if testing.Short() {
				break
			}
			c.awaitAgreement(n, "z")
		}
	})
}

func TestCorruptionFeatureGates(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a cluster")
	}
	t.Parallel()
	c := newCluster(t, 3, func(c *config.Config) {
		c.FeatureGates = map[string]bool{"InitialCorruptCheck": true, "CompactHashCheck": true}
		c.CompactHashCheckTime = 30 * time.Millisecond
	})
	c.start(c.nodes...)
	n := c.nodes[0]
	n.putApplied("z", "right")
	n.diverge("z", "wrong")
	c.eventually("a start finds the difference", func() bool { // a check is skipped during an election
		c.restart(n)
		return !n.n.repair.Store.Record().Repaired.IsZero()
	})
	c.eventually("the replica is rebuilt", func() bool { return n.readsBack("z", "right") && n.repaired("z", "right") })

	c.awaitAgreement(n, "z")
	c.nodes[1].diverge("z", "wrong")
	c.eventually("a compaction finds the difference", func() bool {
		resp, err := n.kv.Put(within(t), &pb.PutRequest{Key: []byte("a")})
		if err == nil {
			_, err = n.kv.Compact(within(t), &pb.CompactionRequest{Revision: resp.Header.Revision})
		}
		return c.nodes[1].repaired("z", "right") && err == nil
	})
}

// The repaired node and a stale one form a majority. The stale one must not win and erase an acknowledged write, so
// the repaired one must take its state and lead.
func TestRepairKeepsAcknowledgedLog(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a cluster")
	}
	t.Parallel()
	c := newCluster(t, 3)
	c.hastenHealth()
	c.start(c.nodes...)
	intact, damaged, stale := c.nodes[0], c.nodes[1], c.nodes[2]
	c.stop(stale)
	intact.putApplied("k", "acknowledged")
	c.stop(damaged)
	c.stop(intact)
	damaged.flipInTables()
	c.start(damaged, stale)
	c.eventually("both have the write", func() bool {
		return damaged.repaired("k", "acknowledged") && stale.readsBack("k", "acknowledged")
	})
}

func TestNoMajorityRaisesCorrupt(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a cluster")
	}
	t.Parallel()
	c := newCluster(t, 2, splitAt("m"), checkOften)
	c.hastenHealth()
	c.start(c.nodes...)
	c.nodes[0].putApplied("z", "n0")
	c.nodes[1].diverge("z", "n1")
	for _, n := range c.nodes {
		n.awaitCorruptAlarm(n.regionOf("z").Span)
		if v, _, err := n.n.engine.Get([]byte("z"), mvcc.Latest); string(v.Value) != n.cfg.Name || n.n.repair.Restarting() {
			t.Errorf("%s gave up its copy: %q, %v", n.cfg.Name, v.Value, err)
		}
	}
}

func TestLastCopiesAreKept(t *testing.T) {
	if testing.Short() {
		t.Skip("runs clusters")
	}
	t.Parallel()
	for _, size := range []int{1, 2} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, size, splitAt("m"))
			c.hastenHealth()
			c.start(c.nodes...)
			first, z := c.nodes[0], blobValue(2)
			first.putApplied("a", "intact")
			first.putApplied("z", z)
			for _, n := range c.nodes {
				c.noError(n.n.repair.Store.MarkDamaged(errors.New("found by a read")))
			}
			c.stop(c.nodes...)
			for _, n := range c.nodes {
				n.flipInValue(z)
			}
			c.start(c.nodes...)
			first.awaitCorruptAlarm(first.regionOf("z").Span)
			c.eventually("the other region is readable", func() bool { return first.readsBack("a", "intact") })
			if size == 1 {
				c.eventually("a read reports the damage", func() bool {
					return errors.Is(second(first.kv.Range(within(t), &pb.RangeRequest{Key: []byte("z")})), rpctypes.ErrGRPCCorrupt)
				})
			}
			c.stop(c.nodes...)
			for _, n := range c.nodes {
				files, err := filepath.Glob(filepath.Join(n.cfg.DataDir, "*", "*.blob"))
				c.noError(err)
				if !slices.ContainsFunc(files, func(file string) bool {
					data, err := os.ReadFile(file)
					return err == nil && bytes.Contains(data, []byte(z[5000:5032]))
				}) {
					t.Errorf("%s deleted its copy", n.cfg.Name)
				}
			}
		})
	}
}

func TestHealthyClusterIsNotCorrupt(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a cluster")
	}
	t.Parallel()
	c := newCluster(t, 4, threeReplicas, splitAt("m"), checkOften)
	c.start(c.nodes...)
	n := c.nodes[0]
	c.eventually("the scheduler is paused", func() bool { return c.nodes[0].n.membership.PauseScheduler(within(t), true) == nil })
	n.putApplied("kept", "value")
	leases := pb.NewLeaseClient(n.conn)
	step := func(ctx context.Context, i int) error {
		lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
		if err != nil {
			return err
		}
		leased := opPut(string(rune('a'+i%26)), "leased")
		leased.GetRequestPut().Lease = lease.ID
		resp, err := n.kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{leased, opPut("zz", fmt.Sprint(i))}})
		if err != nil {
			return err
		}
		if i%3 == 0 {
			return second(n.kv.Compact(ctx, &pb.CompactionRequest{Revision: resp.Header.Revision, Physical: true}))
		}
		return second(leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease.ID}))
	}
	stop := repeat(t, func(ctx context.Context, i int) error {
		if err := step(ctx, i); err != nil && ctx.Err() == nil {
			t.Log(err) // an election
		}
		return nil
	})
	checks := func(result string) (sum float64) {
		for _, x := range c.nodes {
			sum += x.scrapeValue(`braid_corruption_checks_total{result="` + result + `"}`)
		}
		return sum
	}
	var target *testNode
	for _, change := range []func(){
		func() { n.splitNow("f") },
		func() { n.mergeNow("f") },
		func() {
			with, without := n.holders("kept")
			n.moveReplica("kept", with[0], without)
			target = without
		},
		stop,
	} {
		change()
		before := checks("match")
		c.eventually("replicas are compared", func() bool { return checks("match") > before+10 || checks("mismatch") > 0 })
	}
	if checks("mismatch") > 0 {
		t.Fatal("healthy replicas were reported as different")
	}

	// The directories that a start replays do not list the moved replica. Its log must survive them (Q3).
	region := n.regionOf("kept").ID
	c.stop(target)
	target.flipInTables()
	c.start(target)
	c.eventually("the moved replica is rebuilt", func() bool { return target.repaired("kept", "value") })
	if dead := target.n.wal.Destroyed(region); len(dead) > 0 {
		t.Errorf("the log was deleted: tombstones %v", dead)
	}
}

// Periodic checks are off. The damaged replica either supplies the count or disagrees with it.
func TestMiscountedDeleteHeals(t *testing.T) {
	if testing.Short() {
		t.Skip("runs clusters")
	}
	t.Parallel()
	for _, leader := range []bool{true, false} {
		t.Run(fmt.Sprint("leader=", leader), func(t *testing.T) {
			t.Parallel()
			c := startWithTinyBulk(t, 3)
			for _, key := range "abcdefghz" {
				c.nodes[0].putApplied(string(key), "right")
			}
			n := c.replicaOf("a", leader)
			b := n.n.engine.NewBatch()
			n.noError(errors.Join(b.Put(&mvcc.Version{Key: []byte("extra"), Create: 2, Mod: 2, Sub: 1, Version: 1}), b.Commit(), b.Close()))
			c.eventually("the keys are deleted", func() bool {
				return second(c.replicaOf("a", true).kv.DeleteRange(within(t), &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("z")})) == nil
			})
			c.eventually("the replica is rebuilt", func() bool { return n.repaired("z", "right") && n.n.engine.LiveKeys() == 1 })
		})
	}
}
