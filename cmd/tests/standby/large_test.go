package standby

import (
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const bulkOps = 5000

// slowRequests lengthens etcd's request timeout, which a large deletion exceeds on a busy machine.
const slowRequests = "--election-timeout=30000"

var bulkTransactions = fmt.Sprint("--max-txn-ops=", bulkOps)

// putMany writes a multiple of bulkOps keys.
func (c *cluster) putMany(prefix string, keys int, opts ...clientv3.OpOption) {
	c.t.Helper()
	for first := 0; first < keys; first += bulkOps {
		ops := make([]clientv3.Op, bulkOps)
		for i := range ops {
			ops[i] = clientv3.OpPut(fmt.Sprintf("%s%020d", prefix, first+i), "v", opts...)
		}
		must(c.t, errOf(c.kv().Txn(bounded(c.t)).Then(ops...).Commit()))
	}
}

func (s *standby) checkKeys(want int64) {
	s.t.Helper()
	s.catchUp()
	if got := s.get("", clientv3.WithPrefix(), clientv3.WithCountOnly()).Count; got != want {
		s.t.Fatalf("the standby has %d keys, want %d", got, want)
	}
}

// Asked for fragments, etcd would need minutes for each of these watches.
func TestLargeDeletionOnEtcd(t *testing.T) {
	forSources(t, []program{etcd}, func(t *testing.T, p program) {
		if p.name == braid.name {
			t.Skip("see TestCompactionAfterLargeDeletion")
		}
		source := startSource(t, p, 1, bulkTransactions, slowRequests)
		source.putMany("/deleted/", 100_000)
		lease := source.grant(3600)
		source.putMany("/leased/", 60_000, clientv3.WithLease(lease))
		s := startStandby(source, 1)
		must(t, errOf(source.kv().Delete(bounded(t), "/deleted/", clientv3.WithPrefix())))
		s.checkKeys(60_000)

		// The deletion is the cursor, and the revocation is in the backlog.
		s.kill(s.Nodes...)
		must(t, errOf(source.kv().Revoke(bounded(t), lease)))
		s.start(s.Nodes...)
		s.checkKeys(0)

		// The comparison begins with the revocation.
		s.promoteNow().succeeds()
		s.checkPromoted()
	})
}

func TestCompactionAfterLargeDeletion(t *testing.T) {
	forSources(t, []program{braid}, func(t *testing.T, p program) {
		source := startSource(t, p, 1, bulkTransactions)
		source.putMany("/deleted/", 30_000)
		source.put("/before", "")
		s := startStandby(source, 1)
		source.put("/before", "")
		s.catchUp()
		must(t, s.Nodes[0].Pause()) // so that the compaction always comes first
		must(t, errOf(source.kv().Delete(bounded(t), "/deleted/", clientv3.WithPrefix())))
		source.compact(source.put("/after", ""))
		must(t, s.Nodes[0].Resume())
		s.checkKeys(2)
	})
}
