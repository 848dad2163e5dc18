package standby

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

// slowly takes steps in the background, at a pace that keeps a history short enough to compare.
func slowly(t *testing.T, g *randomhistory.Generator) (stop func()) {
	return repeat(t, func(ctx context.Context) error {
		return errors.Join(g.Run(ctx, 1), proc.Wait(ctx, 30*time.Millisecond))
	})
}

// TestHistories writes a history before the standby exists, while it loads, and while it follows.
func TestHistories(t *testing.T) {
	forSources(t, []program{etcd, braid}, func(t *testing.T, p program) {
		source := startSource(t, p, 1)
		g := source.history()
		tc.Must(t, g.Run(t.Context(), *steps))

		s := newStandby(source, 3)
		g.NoCompaction, g.NoLarge = true, true
		stop := slowly(t, g)
		s.load()
		stop()
		g.NoLarge = false
		tc.Must(t, g.Run(t.Context(), *steps))
		tc.Must(t, g.Settle(bounds.Context(t)))
		s.checkEqual(source.record())

		g.NoCompaction, g.CompactLimit = false, s.compactLimit()
		tc.Must(t, g.Run(t.Context(), *steps))
		source.enableAuth()
		tc.Must(t, g.Settle(bounds.Context(t)))
		want := source.record()
		s.checkEqual(want)
		s.checkReadOnly()
		s.await("no lag", func(r report) bool {
			return r.Revision == want.Revision && r.SourceRevision == want.Revision && r.LagRevisions == 0 && r.UsersCurrent && r.Problem == ""
		})

		s.promoteNow().Succeeds()
		s.checkMode("multi-group")
		s.checkEqual(want)
		s.checkPromoted()
		s.checkRevocations()
	})
}

// checkRevocations splits a promoted cluster and revokes its leases: the keys that it copied must go with them.
func (s *standby) checkRevocations() {
	s.T.Helper()
	s.Braid("region", "split", "f", "--command-timeout=1m").Succeeds()
	leases, err := s.KV().Leases(bounds.Context(s.T))
	tc.Must(s.T, err)
	before := s.get("", clientv3.WithPrefix())
	for _, l := range leases.Leases {
		tc.Must(s.T, tc.ErrOf(s.KV().Revoke(bounds.Context(s.T), l.ID)))
	}
	s.sync()
	left := map[string]bool{}
	for _, kv := range s.get("", clientv3.WithPrefix()).Kvs {
		left[string(kv.Key)] = true
	}
	for _, kv := range before.Kvs {
		if left[string(kv.Key)] != (kv.Lease == 0) {
			s.T.Errorf("after all leases were revoked, %q with lease %d exists: %t", kv.Key, kv.Lease, left[string(kv.Key)])
		}
	}
}

// TestFaultsWhileFollowing writes a history through faults on both sides, and compares after each.
func TestFaultsWhileFollowing(t *testing.T) {
	forSources(t, nil, func(t *testing.T, p program) {
		source := startSource(t, p, 3)
		g := source.history()
		g.NoLarge = true
		tc.Must(t, g.Run(t.Context(), *steps))
		s := startStandby(source, 3)
		g.CompactLimit = s.compactLimit()
		// The standby must follow while the member is away, not only after it is back.
		progress := func(nodes ...*proc.Node) {
			client := source.Dial(nodes...)
			var rev int64
			bounds.Eventually(t, "writing to the source", func(ctx context.Context) error {
				resp, err := client.Put(ctx, "/progress", "")
				if err == nil {
					rev = resp.Header.Revision
				}
				return err
			})
			s.await(fmt.Sprint("revision ", rev), func(r report) bool { return r.Revision >= rev })
		}
		without := func(c *cluster, n *proc.Node) {
			c.KillNodes(n)
			progress(source.Running()...)
			c.StartNodes(n)
		}
		for _, fault := range []struct {
			name   string
			inject func()
		}{
			{"kill of the standby's leader", func() { without(s.cluster, s.Leader()) }},
			{"kill of the standby", func() { s.crash(s.Nodes...) }},
			{"leader change of the source", func() { source.moveLeader(source.follower()) }},
			{"kill of each member of the source", func() {
				for _, n := range source.Nodes {
					without(source, n)
				}
			}},
			{"pause of each member of the source", func() {
				for i, n := range source.Nodes {
					tc.Must(t, n.Pause())
					progress(source.Nodes[(i+1)%3], source.Nodes[(i+2)%3])
					tc.Must(t, n.Resume())
				}
			}},
			{"pause of the standby's leader", func() {
				leader, follower := s.Leader(), s.follower()
				client := s.Client(follower)
				tc.Must(t, leader.Pause())
				rev := source.put("/progress", "")
				bounds.Eventually(t, "following without the leader", func(ctx context.Context) error {
					return tc.ErrOf(client.Get(ctx, "a", clientv3.WithSerializable(), clientv3.WithRev(max(rev, source.sync()))))
				})
				tc.Must(t, leader.Resume())
			}},
			{"kill of the source", func() { source.crash(source.Nodes...) }},
		} {
			t.Log(fault.name)
			stop := slowly(t, g)
			progress(source.Running()...)
			fault.inject()
			progress(source.Running()...)
			stop()
			tc.Must(t, g.Settle(bounds.Context(t)))
			s.checkEqual(source.record())
		}
		want := source.record()
		s.promoteNow().Succeeds()
		s.checkEqual(want)
	})
}

// TestResume stops a standby at revisions that are hard to read again.
func TestResume(t *testing.T) {
	forSources(t, []program{etcd}, func(t *testing.T, p program) {
		source := startSource(t, p, 1)
		source.put("a", "")
		s := startStandby(source, 1)
		deletion := clientv3.OpDelete("a")
		for _, last := range []clientv3.Op{
			deletion,
			clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("k", ""), deletion, clientv3.OpPut("b", "")}, nil),
		} {
			source.put("a", "")
			tc.Must(t, tc.ErrOf(source.KV().Do(bounds.Context(t), last)))
			cursor := s.catchUp()
			s.KillNodes(s.Nodes...)
			source.put("a", "later")
			source.compact(cursor) // nothing that the standby needs is gone
			s.StartAll()
			s.checkEqual(source.record())
		}
	})
}

// TestEmptySource follows a source from its first revision, which has no events.
func TestEmptySource(t *testing.T) {
	forSources(t, nil, func(t *testing.T, p program) {
		source := startSource(t, p, 1)
		s := newStandby(source, 1)
		s.StartAll()
		s.awaitPhase("following")
		s.promoteNow("--dry-run").Succeeds()
		s.crash(s.Nodes...)
		source.put("a", "")
		s.checkEqual(source.record())
		s.promoteNow().Succeeds()
		s.checkPromoted()
	})
}

// TestKillDuringLoad interrupts the initial load, and then deletes and compacts away part of what was loaded.
func TestKillDuringLoad(t *testing.T) {
	t.Parallel()
	for name, victims := range map[string]func(*standby, *proc.Node) []*proc.Node{
		"leader": func(_ *standby, leader *proc.Node) []*proc.Node { return []*proc.Node{leader} },
		"all":    func(s *standby, _ *proc.Node) []*proc.Node { return s.Nodes },
	} {
		t.Run(name, func(t *testing.T) {
			inLong(t)
			source := startSource(t, etcd, 1)
			g := source.history()
			g.NoLarge, g.NoAuthSwitch = true, true
			tc.Must(t, g.Run(t.Context(), *steps))
			tc.Must(t, g.Settle(bounds.Context(t)))
			lease, quarter := source.grant(10_000), source.sync()+bulkKeys/4
			source.putBulk(clientv3.WithLease(lease))
			// The link is cut with the kill, so that a new leader cannot load before the source has changed.
			link := startProxy(t, nil)
			s := newStandby(source, 3, "--standby-of="+link.url())
			s.StartAll()
			leader := s.leaderByMetrics()
			link.switchTo(source.Nodes[0])
			s.awaitLoaded(leader, quarter)
			nodes := victims(s, leader)
			s.KillNodes(nodes...)
			link.switchTo(nil)

			tc.Must(t, tc.ErrOf(source.KV().Delete(bounds.Context(t), "/bulk/0010", clientv3.WithRange("/bulk/0595"))))
			tc.Must(t, tc.ErrOf(source.KV().Delete(bounds.Context(t), "a", clientv3.WithRange("f"))))
			source.put("/bulk/0001", "without its lease")
			source.put("/bulk/0597", "without its lease")
			tc.Must(t, tc.ErrOf(source.KV().Revoke(bounds.Context(t), lease)))
			source.compact(source.put("/compacted", ""))
			tc.Must(t, g.Run(t.Context(), *steps))
			tc.Must(t, g.Settle(bounds.Context(t)))

			s.StartNodes(nodes...)
			if r := s.awaitPhase("loading", "following"); r.Phase != "loading" {
				t.Fatalf("the kill came after the load: %+v", r)
			}
			for _, n := range s.Nodes {
				if resp, err := s.Client(n).Get(tc.Within(t, probeTimeout), "", clientv3.WithPrefix(), clientv3.WithSerializable(), clientv3.WithCountOnly()); err == nil {
					t.Errorf("%s serves a partial load: %v", n.Name, resp)
				}
			}
			s.promoteNow().Fails("still loading")
			link.switchTo(source.Nodes[0])
			want := source.record()
			s.checkEqual(want)
			s.promoteNow().Succeeds()
			s.checkEqual(want)
		})
	}
}

const bulkKeys = 600

// putBulk writes 37 MiB, which is many entries of a load, and more than a Raft log keeps for an absent member.
func (c *cluster) putBulk(opts ...clientv3.OpOption) {
	c.T.Helper()
	value := make([]byte, 64<<10)
	for i := range bulkKeys {
		rand.Read(value)
		c.put(fmt.Sprintf("/bulk/%04d", i), string(value), opts...)
	}
}

// TestAbsentMember stops a member before the load, so that it needs a Raft snapshot when it returns.
func TestAbsentMember(t *testing.T) {
	t.Parallel()
	for _, returns := range []string{"before the promotion", "after the promotion"} {
		t.Run(returns, func(t *testing.T) {
			inLong(t)
			source := startSource(t, etcd, 1)
			source.putBulk()
			source.compact(source.put("a", ""))
			g := source.history()
			g.NoLarge, g.NoCompaction = true, true
			link := startProxy(t, nil)
			s := newStandby(source, 3, "--standby-of="+link.url(), "--memory-budget-bytes=268435456") // small memtables
			s.StartAll()
			s.awaitProblem(link.addr) // the cluster version is set, which needs all members
			absent := s.Nodes[2]
			s.KillNodes(absent)
			link.switchTo(source.Nodes[0])
			s.awaitPhase("following")
			source.putBulk()
			tc.Must(t, tc.ErrOf(source.KV().Delete(bounds.Context(t), "/bulk/0010", clientv3.WithRange("/bulk/0595"))))
			source.compact(s.catchUp())
			tc.Must(t, g.Run(t.Context(), *steps))
			tc.Must(t, g.Settle(bounds.Context(t)))
			want := source.record()
			if returns == "before the promotion" {
				s.StartNodes(absent)
				s.checkEqual(want)
				s.checkReadOnly()
				s.moveLeader(absent)
				s.promoteNow().Succeeds()
			} else {
				s.promoteNow().Succeeds()
				s.StartNodes(absent)
			}
			s.checkEqual(want)
			tc.Must(t, tc.ErrOf(s.Client(absent).Put(bounds.Context(t), "/absent", "")))
			if log, err := os.ReadFile(absent.LogPath()); err != nil || !strings.Contains(string(log), "snapshot received") {
				t.Errorf("the member needed no snapshot (%v)", err)
			}
		})
	}
}

// TestBacklog restarts a standby that is several of etcd's catch-up responses behind a source that is still changing.
// From 250,000 revisions on, the standby reads the backlog from a snapshot.
func TestLongBacklog(t *testing.T) {
	inLong(t)
	source := startSource(t, etcd, 1)
	source.put("a", "")
	s := startStandby(source, 1)
	s.KillNodes(s.Nodes...)
	var writers errgroup.Group
	client := source.KV()
	for i := range 512 {
		writers.Go(func() (err error) {
			for n := 0; n < 500 && err == nil; n++ {
				_, err = client.Put(t.Context(), fmt.Sprint("/backlog/", i), fmt.Sprint(n))
			}
			return err
		})
	}
	tc.Must(t, writers.Wait())
	s.StartAll()
	last := s.catchUp()
	log, err := os.ReadFile(source.Nodes[0].LogPath())
	tc.Must(t, err)
	if n := bytes.Count(log, []byte("successfully sent database snapshot")); n != 2 {
		t.Errorf("the source sent %d snapshots", n)
	}
	want, err := client.HashKV(t.Context(), source.Nodes[0].ClientURL(), last)
	tc.Must(t, err)
	got, err := s.Client(s.Nodes[0]).HashKV(t.Context(), s.Nodes[0].ClientURL(), last)
	tc.Must(t, err)
	if got.Hash != want.Hash {
		t.Errorf("the history's hash is %x, and the source's %x", got.Hash, want.Hash)
	}
}

func TestBacklog(t *testing.T) {
	forSources(t, nil, func(t *testing.T, p program) {
		source := startSource(t, p, 1)
		g := source.history()
		g.NoCompaction, g.NoAuthSwitch = true, true
		source.put("a", "")
		s := startStandby(source, 1)
		s.KillNodes(s.Nodes...)
		var writers errgroup.Group
		client := source.KV()
		for i := range 16 {
			writers.Go(func() (err error) {
				for n := 0; n < 300 && err == nil; n++ {
					_, err = client.Put(t.Context(), fmt.Sprint("/backlog/", i%4), fmt.Sprint(i, n))
				}
				return err
			})
		}
		tc.Must(t, writers.Wait())
		tc.Must(t, g.Run(t.Context(), *steps))
		g.NoLarge = true
		stop := slowly(t, g)
		s.StartAll()
		s.catchUp()
		stop()
		tc.Must(t, g.Settle(bounds.Context(t)))
		s.checkEqual(source.record())
	})
}

// awaitLoaded waits until a load has passed a revision. It polls fast, so that a fault can follow at once.
func (s *standby) awaitLoaded(n *proc.Node, rev int64) {
	s.T.Helper()
	ctx := bounds.Context(s.T)
	tc.Must(s.T, proc.Poll(ctx, 2*time.Millisecond, func() (bool, error) {
		loaded, err := tc.Metric(ctx, n.ClientURL(), "etcd_debugging_mvcc_current_revision")
		return int64(loaded) >= rev, err
	}))
}

// leaderByMetrics finds the leader of a standby that has never reached its source, and therefore refuses Status.
func (s *standby) leaderByMetrics() (leader *proc.Node) {
	s.T.Helper()
	bounds.Eventually(s.T, "finding the leader", func(ctx context.Context) error {
		for _, leader = range s.Running() {
			leads, err := tc.Metric(ctx, leader.ClientURL(), "etcd_server_is_leader")
			if err != nil || leads == 1 {
				return err
			}
		}
		return errors.New("no member leads")
	})
	return leader
}

// TestAddMember grows a standby from one member to three, and lets a new member follow.
func TestAddMember(t *testing.T) {
	inLong(t)
	source := startSource(t, etcd, 1)
	g := source.history()
	tc.Must(t, g.Run(t.Context(), *steps))
	s := startStandby(source, 1)
	g.CompactLimit, g.NoLarge = s.compactLimit(), true
	stop := slowly(t, g)
	s.join()
	s.moveLeader(s.join())
	s.catchUp()
	s.KillNodes(s.Nodes[0])
	stop()
	tc.Must(t, g.Run(t.Context(), *steps))
	tc.Must(t, g.Settle(bounds.Context(t)))
	s.StartNodes(s.Nodes[0])
	want := source.record()
	s.checkEqual(want)
	s.checkReadOnly()
	s.promoteNow().Succeeds()
	s.join()
	s.checkEqual(want)
	s.checkPromoted()
}

// TestLag checks that the status and the metrics show a standby that cannot follow.
func TestLag(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	link := startProxy(t, source.Nodes[0])
	s := startStandby(source, 1, "--standby-of="+link.url())
	s.catchUp()
	awaitMetric := func(name string, ok func(float64) bool) {
		t.Helper()
		bounds.Eventually(t, name, func(ctx context.Context) error { return tc.CheckMetric(ctx, s.Nodes[0].ClientURL(), name, ok) })
	}
	link.switchTo(nil)
	source.put("a", "")
	s.await("a lag", func(r report) bool { return r.LagSeconds > 2 && r.Problem != "" })
	awaitMetric("braid_standby_lag_seconds", func(v float64) bool { return v > 2 })
	link.switchTo(source.Nodes[0])
	rev := s.catchUp()
	s.await("no lag", func(r report) bool { return r.LagSeconds < 2 && r.SourceRevision == rev && r.Problem == "" })
	awaitMetric("braid_standby_lag_seconds", func(v float64) bool { return v < 2 })
	awaitMetric("braid_standby_lag_revisions", func(v float64) bool { return v == 0 })
}
