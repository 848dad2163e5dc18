package standby

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// TestForceAboveRaisedSource restores the source with a raised revision, which the standby sees but cannot follow.
func TestForceAboveRaisedSource(t *testing.T) {
	t.Parallel()
	for problem, flags := range map[string][]string{"has compacted": {"--mark-compacted"}, "was raised": nil} {
		t.Run(problem, func(t *testing.T) {
			inShort(t)
			source := startSource(t, program{name: "single", bin: etcdbin.Braid}, 1)
			n, backup := source.Nodes[0], filepath.Join(t.TempDir(), "backup")
			source.put("a", "")
			s := startStandby(source, 1)
			bounds.Run(t, tc.Braid(t), "backup", backup, "--endpoints="+n.ClientURL()).Succeeds()
			s.KillNodes(s.Nodes...)
			source.KillNodes(n)
			tc.Must(t, os.RemoveAll(n.DataDir()))
			bounds.Run(t, tc.ExactBumper(t), append([]string{"restore", backup, "--data-dir=" + n.DataDir(), "--name=" + n.Name, "--initial-cluster=" + n.InitialCluster,
				"--bump-revision=3000000000"}, flags...)...).Succeeds()
			source.StartNodes(n)
			seen := source.put("b", "")
			s.StartAll()
			s.awaitProblem(problem)
			s.awaitPhase("failed")
			s.get("a") // waits for the first poll of the source
			source.KillNodes(n)
			s.crash(s.Nodes...)
			s.promote("--force").Succeeds()
			if rev := s.put("c", ""); rev <= seen {
				t.Errorf("a new write has revision %d, and clients have seen %d", rev, seen)
			}
		})
	}
}

// TestAdviceWithoutSource restarts a standby whose source is dead, so that it cannot know its lag.
func TestAdviceWithoutSource(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	s := startStandby(source, 1)
	source.KillNodes(source.Nodes...)
	s.crash(s.Nodes...)
	s.promoteNow().Fails("only if it is stopped for good, promote with --force")
	s.Braid("standby", "status").Succeeds("lag: +unknown")
	s.promote("--force").Succeeds("When it was last current is unknown")
	if status := s.Braid("standby", "status").Succeeds("never start the source again"); strings.Contains(status, "alarm") {
		t.Errorf("the source has no alarm, but the status is\n%s", status)
	}
}

// TestForceAsksAllMembers partitions a standby from the only address in --standby-of, while the source serves on its own.
func TestForceAsksAllMembers(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	link := startProxy(t, source.Nodes[0])
	s := startStandby(source, 1, "--standby-of="+link.url())
	source.grant(1000)
	s.checkEqual(source.record())
	s.await("the source's members", func(r report) bool { return r.SourceMembers == 1 })
	link.switchTo(nil)
	s.promote("--force").Fails("source is running", source.Nodes[0].ClientURL())
	s.checkReadOnly()
}

func grantID(ctx context.Context, conn *grpc.ClientConn, id, ttl int64) error {
	return tc.ErrOf(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: ttl}))
}

// TestLeaseGrantedAgain gives ids another TTL, among far more leases than one poll looks up again.
func TestLeaseGrantedAgain(t *testing.T) {
	t.Parallel()
	const leases, changed = 2500, 8
	for _, forced := range []bool{false, true} {
		t.Run(fmt.Sprint("forced=", forced), func(t *testing.T) {
			inShort(t)
			source := startSource(t, etcd, 1)
			ctx, conn := bounds.Context(t), source.KV().ActiveConnection()
			var grants errgroup.Group
			grants.SetLimit(128)
			for id := range int64(leases) {
				grants.Go(func() error { return grantID(ctx, conn, id+1, 3600) })
			}
			tc.Must(t, grants.Wait())
			s := startStandby(source, 1)
			source.grant(3600)
			s.awaitLeases(leases + 1)

			tc.Must(t, s.Nodes[0].Pause()) // so that no listing falls between a revocation and its grant
			for id := range int64(changed) {
				tc.Must(t, tc.ErrOf(source.KV().Revoke(ctx, clientv3.LeaseID(id+1))))
				tc.Must(t, grantID(ctx, conn, id+1, 7200))
				if forced {
					source.put(fmt.Sprint(id), "", clientv3.WithLease(clientv3.LeaseID(id+1)))
				}
			}
			tc.Must(t, s.Nodes[0].Resume())
			if s.catchUp(); forced {
				for i := range 2 { // the second listing begins after the keys have arrived
					source.grant(3600)
					s.awaitLeases(leases + 2 + i)
				}
				source.KillNodes(source.Nodes...)
				s.promote("--force").Succeeds()
			} else {
				s.promoteNow().Succeeds()
			}
			for id := range int64(changed) {
				if resp, err := s.KV().TimeToLive(bounds.Context(t), clientv3.LeaseID(id+1)); err != nil || resp.GrantedTTL != 7200 {
					t.Errorf("lease %d: %#v, %v", id+1, resp, err)
				}
			}
		})
	}
}

func (s *standby) awaitLeases(n int) {
	s.T.Helper()
	s.await(fmt.Sprint(n, " leases"), func(r report) bool { return r.Leases == n })
}

// TestForceNamesUnknownLeases loses the source when the standby has a key, but not the TTL of its lease.
func TestForceNamesUnknownLeases(t *testing.T) {
	inShort(t)
	source := startSource(t, etcd, 1)
	source.put("known", "", withLease(source, 3600))
	s := startStandby(source, 1)
	s.KillNodes(s.Nodes...)
	lease := source.grant(3600)
	rev := source.put("unknown", "", clientv3.WithLease(lease))
	link := startLeaselessProxy(t, source)
	s.dropFlags()
	s.Nodes[0].Args = append(s.Nodes[0].Args, "--standby-of="+link)
	s.StartAll()
	s.await("the key", func(r report) bool { return r.Revision == rev })
	source.KillNodes(source.Nodes...)

	id := fmt.Sprintf("%016x", int64(lease))
	var result struct {
		UnknownLeaseIDs []string
		AssumedTTL      int
	}
	tc.Must(t, json.Unmarshal([]byte(s.promote("--force", "-o", "json").Succeeds("TTL of 1 lease is unknown.*"+id)), &result))
	if !slices.Equal(result.UnknownLeaseIDs, []string{id}) || result.AssumedTTL != 60 {
		t.Errorf("%+v, want only %s", result, id)
	}
}

// startLeaselessProxy forwards to the source all calls but those about leases, and returns its URL.
func startLeaselessProxy(t *testing.T, source *cluster) string {
	return startFilter(t, source, func(method string) bool { return strings.HasPrefix(method, "/etcdserverpb.Lease/") })
}
