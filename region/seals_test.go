package region

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/testonly/mutant"
	"braid/mvcc"
)

// TestDroppedSealsAreReloaded replays a log that seals more items than a replica may hold, after
// pd has forgotten them (O4).
func TestDroppedSealsAreReloaded(t *testing.T) {
	const puts = 100
	for _, c := range []struct {
		name   string
		mutant string
		change func(*Config)
		want   mvcc.Revision
	}{
		{"four items", "", func(*Config) {}, 1 + puts},
		{"one item", "", func(c *Config) { c.Limits.ItemsMax = 1 }, 1 + puts},
		{"detached apply", "", func(c *Config) { c.Stalled = func() bool { return true } }, 1 + puts},
		{"without the rule", "nosealreload", func(*Config) {}, 1 + 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			mutant.Set(t, c.mutant)
			config := func(cfg *Config) {
				cfg.Limits.ItemsMax = 4
				c.change(cfg)
			}
			leader, o := newHost(1, testDesc, config), newFakeOrder(&testDesc)
			leader.lead(6)
			leader.commit(leader.log.LastIndex())
			for i := range puts {
				leader.r.Write(&Write{Txn: putTxn(fmt.Sprint("k", i), "v"), Reply: func(_ *pb.TxnResponse, err error) { must(err) }})
				leader.work()
				leader.commit(leader.log.LastIndex())
				report, _ := leader.r.BuildReport()
				o.order(&report, 0)
				leader.feed(o)
			}
			if o.sealed != puts-1 {
				t.Fatalf("pd forgot %d items, want %d", o.sealed, puts-1)
			}
			follower := newHost(2, testDesc, config)
			follower.copyFrom(leader, leader.log.LastIndex())
			leader.crash(testDesc.ID)
			leader.work()
			for name, h := range map[string]*host{"restarted leader": leader, "lagging follower": follower} {
				h.feed(o)
				if got := h.r.Applied().Revision; got != c.want || h.fatal != nil {
					t.Errorf("%s: revision %d, error %v; want revision %d", name, got, h.fatal, c.want)
				}
			}
		})
	}
}
