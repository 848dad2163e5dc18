package standby

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

func (s *standby) checkKeys(want int64) {
	s.T.Helper()
	s.catchUp()
	if got := s.get("", clientv3.WithPrefix(), clientv3.WithCountOnly()).Count; got != want {
		s.T.Fatalf("the standby has %d keys, want %d", got, want)
	}
}

// Asked for fragments, etcd would need minutes for each of these watches.
func TestLargeDeletionOnEtcd(t *testing.T) {
	forSources(t, []program{etcd}, func(t *testing.T, p program) {
		if p.name == braid.name {
			t.Skip("see TestCompactionAfterLargeDeletion")
		}
		source := startSource(t, p, 1, tc.LargeTransactions, tc.SlowRequests)
		source.PutMany("/deleted/", 100_000)
		lease := source.grant(3600)
		source.PutMany("/leased/", 60_000, clientv3.WithLease(lease))
		s := startStandby(source, 1)
		tc.Must(t, tc.ErrOf(source.KV().Delete(bounds.Context(t), "/deleted/", clientv3.WithPrefix())))
		s.checkKeys(60_000)

		// The deletion is the cursor, and the revocation is in the backlog.
		s.KillNodes(s.Nodes...)
		tc.Must(t, tc.ErrOf(source.KV().Revoke(bounds.Context(t), lease)))
		s.StartAll()
		s.checkKeys(0)

		// The comparison begins with the revocation.
		s.promoteNow().Succeeds()
		s.checkPromoted()
	})
}

func TestCompactionAfterLargeDeletion(t *testing.T) {
	forSources(t, []program{braid}, func(t *testing.T, p program) {
		source := startSource(t, p, 1, tc.LargeTransactions)
		source.PutMany("/deleted/", 30_000)
		source.put("/before", "")
		s := startStandby(source, 1)
		source.put("/before", "")
		s.catchUp()
		tc.Must(t, s.Nodes[0].Pause()) // so that the compaction always comes first
		tc.Must(t, tc.ErrOf(source.KV().Delete(bounds.Context(t), "/deleted/", clientv3.WithPrefix())))
		source.compact(source.put("/after", ""))
		tc.Must(t, s.Nodes[0].Resume())
		s.checkKeys(2)
	})
}
