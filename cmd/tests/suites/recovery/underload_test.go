package recovery

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/target"
	tc "braid/cmd/tests/testcluster"
)

var (
	nodeCount   = flag.Int("nodes", 6, "members of the clusters under load; at least 6")
	sizeMiB     = flag.Int("mib", 12, "MiB of values in the clusters under load")
	maxRecovery = flag.Duration("max-recovery", 0, "fail if it takes longer from the command's start until every region is writable (0: only report)")
)

// TestUnderLoad kills PD's leader and a node that shares regions with it.
func TestUnderLoad(t *testing.T) {
	t.Parallel()
	recoverUnderLoad(t, 1, false)
}

// TestUnderLoadWithLoss stops a survivor first. The lost nodes are the last two, so that PD keeps its quorum.
func TestUnderLoadWithLoss(t *testing.T) {
	t.Parallel()
	recoverUnderLoad(t, *nodeCount-3, true)
}

// recoverUnderLoad loses the two nodes that follow ring[first]. That node and the one after them are the survivors.
func recoverUnderLoad(t *testing.T, first int, holdBack bool) {
	if *nodeCount < 6 {
		t.Fatal("-nodes must be at least 6")
	}
	c := startCluster(t, *nodeCount, 2**nodeCount)
	follower, lost, leader := c.ring[first], c.holders(first)[1:], c.holders(first + 1)[2]
	timed := func(what string, step func()) time.Duration {
		t.Helper()
		began := time.Now()
		step()
		t.Logf("%-50s %6.1f s", what, time.Since(began).Seconds())
		return time.Since(began)
	}
	timed(fmt.Sprintf("writing %d MiB", *sizeMiB), func() { c.fill(*sizeMiB) })

	// A leader holds every entry, so this region loses nothing. The other survivors may lack their last one.
	lossless := c.Regions()[first+1].ID
	c.Admin("region", "transfer", fmt.Sprint(lossless), leader.Name)
	if !holdBack {
		c.Admin("pd", "transfer", lost[0].Name)
	}
	l := c.startLoad(slices.DeleteFunc(slices.Clone(c.ring), func(n *proc.Node) bool { return slices.Contains(lost, n) || holdBack && n == follower }))
	l.AwaitWrites("before the failure", 5, l.Writers)
	if holdBack {
		c.StopNodes(follower)
		l.AwaitWrites("without the survivor", 2, l.Writers)
	}
	c.Admin("scheduler", "resume")

	shared := func(part int) bool { return part%*nodeCount == first || part%*nodeCount == first+1 }
	unaffected := slices.Clone(l.Writers)
	for i, p := range c.parts {
		unaffected = slices.DeleteFunc(unaffected, func(w *tc.Writer) bool { return shared(i) && slices.Contains(w.Prefixes, p.key("")) })
	}
	c.KillNodes(lost...)
	if holdBack {
		c.StartNodes(follower)
	}
	timed("elections", func() { l.AwaitWrites("after the elections", 1, unaffected) })
	elected := time.Now()

	l.MayBeRetired.Store(true)
	var r report
	took := timed("from the command until every region is writable", func() {
		r = tc.Parse[report](t, c.recover(lost, "--yes", "--accept-loss", "-o", "json").Succeeds())
		l.AwaitWrites("after the recovery", 1, l.Writers)
	})
	for _, id := range l.Leases {
		if _, err := c.KV().KeepAliveOnce(bounds.Context(t), id); r.Loss && !errors.Is(err, rpctypes.ErrLeaseNotFound) || !r.Loss && err != nil {
			t.Errorf("renewing lease %x after a recovery with loss=%t: %v", id, r.Loss, err)
		}
	}
	if *maxRecovery > 0 && took > *maxRecovery {
		target.Miss(t, "the recovery took %s, more than %s", took, *maxRecovery)
	}
	for _, x := range r.Regions {
		t.Logf("region %d %s continues on %s: %s, lost revisions %d to %d", x.ID, x.part(), x.Store.Name, x.Source, x.FirstLostRevision, x.LastLostRevision)
		if i := slices.Index(c.parts, x.part()); i < 0 || !shared(i) {
			t.Errorf("region %d had a quorum and was replaced", x.ID)
		}
	}
	if !r.Recovered || !slices.ContainsFunc(r.Regions, func(x recovered) bool { return x.ID == lossless && x.Source == "complete" }) {
		t.Errorf("region %d was not recovered without loss: %+v", lossless, r)
	}

	timed("copying replicas and removing the lost members", func() { c.awaitRefilled(timeout+time.Duration(*sizeMiB)*time.Second/4, lost) })
	c.checkRefused(lost[0])
	l.AwaitWrites("after the removal", 1, l.Writers)
	l.Stop()
	for _, f := range l.Failures() {
		if slices.Contains(unaffected, f.Writer) && f.Began.After(elected) {
			t.Errorf("a write to %q, which kept their quorum, failed %s after the elections: %v", f.Writer.Prefixes, f.Began.Sub(elected), f.Err)
		}
	}
	if lostKeys := c.verify(l, r); holdBack && lostKeys == 0 {
		t.Error("the survivor that was held back lacks no write")
	}
	timed("reading all values", func() { c.checkFilled(*sizeMiB) })
}
