package recovery

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// TestLoss loses three of seven members. One region's survivor was stopped before the last writes, one has no
// survivor, and one loses nothing.
func TestLoss(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 7, 7)
	held, lost := c.ring[3], c.ring[4:]
	healthy, other, behind, gone, whole := c.parts[0], c.parts[1], c.parts[3], c.parts[4], c.parts[5]

	// want has the keys that remain after the recovery.
	want := map[string]string{}
	keep := func(key string, opts ...clientv3.OpOption) int64 {
		want[key] = "kept"
		return c.put(key, "kept", opts...)
	}
	lose := func(key string, opts ...clientv3.OpOption) int64 { return c.put(key, "lost", opts...) }
	leases := 0
	grant := func(home part) clientv3.LeaseID { leases++; return c.grant(home.leaseID(leases), 3600) }
	revoke := func(id clientv3.LeaseID) {
		_, err := c.KV().Revoke(bounds.Context(t), id)
		tc.Must(t, err)
	}
	remove := func(key string) int64 {
		resp, err := c.KV().Delete(bounds.Context(t), key)
		tc.Must(t, err)
		return resp.Header.Revision
	}
	with := clientv3.WithLease

	inHealthy, inWhole, lostSpan, revokedLate := grant(healthy), grant(whole), grant(behind), grant(healthy)
	inGone, onlyRegistered := grant(gone), grant(gone)
	for _, p := range []part{healthy, other, behind, whole} {
		keep(p.key("healthy lease"), with(inHealthy))
		keep(p.key("recovered lease"), with(inWhole))
		lose(p.key("lease without a survivor"), with(inGone))
	}
	keep(other.key("early span"), with(lostSpan))
	lose(behind.key("revoked"), with(revokedLate))
	lose(healthy.key("deleted"), with(onlyRegistered))
	remove(healthy.key("deleted"))
	lose(gone.key("plain"))
	lose(gone.key("healthy lease"), with(inHealthy))
	keep(whole.key("last"))
	keep(behind.key("changed"))
	firstLost := keep(behind.key("deleted")) + 1
	c.awaitApplied(c.ring[0], whole.key("last"))
	c.awaitApplied(held, behind.key("deleted"))
	c.StopNodes(held)

	lose(behind.key("changed"))
	grantedLate := grant(behind)
	lose(healthy.key("late lease"), with(grantedLate))
	lose(other.key("late lease"), with(grantedLate))
	keep(healthy.key("late span"), with(lostSpan))
	revoke(revokedLate)
	_, err := c.KV().Txn(bounds.Context(t)).Then(clientv3.OpPut(behind.key("txn"), "lost"), clientv3.OpPut(healthy.key("txn"), "kept")).Commit()
	tc.Must(t, err)
	want[healthy.key("txn")] = "kept"
	lastLost := remove(behind.key("deleted"))
	before := c.values(allKeys)

	// Every survivor watches every part, with and without a replica.
	var watchers []*tc.Watcher
	watchAll := func(n *proc.Node) {
		for _, p := range append([]part{allKeys}, c.parts...) {
			watchers = append(watchers, c.Watch(n, p.Span, lastLost+1))
		}
	}
	for _, n := range c.ring[:3] {
		watchAll(n)
	}
	ids := c.Regions()
	c.KillNodes(lost...)
	c.StartNodes(held)
	watchAll(held)

	checkReport := func(r report) {
		t.Helper()
		if len(r.Regions) != 3 || !r.Loss {
			t.Fatalf("the report is %+v", r)
		}
		for i, want := range []recovered{
			{Source: "behind", Store: member{held.Name}, FirstLostRevision: firstLost, LastLostRevision: lastLost},
			{Source: "none", Store: r.Regions[1].Store, LastLostRevision: r.Regions[1].LastLostRevision},
			{Source: "complete", Store: member{c.ring[0].Name}},
		} {
			want.ID, want.StartKey, want.EndKey = ids[3+i].ID, []byte(c.parts[3+i].Start), []byte(c.parts[3+i].End)
			if !reflect.DeepEqual(r.Regions[i], want) {
				t.Errorf("the report has %+v, want %+v", r.Regions[i], want)
			}
		}
	}
	c.unchangedBy(func() {
		c.recover(lost, "--yes").Fails(
			fmt.Sprintf(`(?m)^%d +%s +%s +%s +its writes in revisions %d to %d$`, ids[3].ID, quoted(behind.Start), quoted(behind.End), held.Name, firstLost, lastLost),
			fmt.Sprintf(`(?m)^%d .* no replica survives$`, ids[4].ID),
			fmt.Sprintf(`region\(s\) %d, %d; .*--accept-loss; nothing was changed`, ids[3].ID, ids[4].ID))
		c.recover(lost, "--yes", fmt.Sprintf("--accept-loss=%d", ids[3].ID)).Fails(fmt.Sprintf(`region\(s\) %d; `, ids[4].ID))
		c.recover(lost, "--accept-loss").AwaitOutput(prompt).Type("no").Fails("not confirmed")
		c.recover(lost, "--yes", "--accept-loss", "--dry-run").Succeeds("Dry run", "leases can no longer be renewed")
		refused := tc.Parse[report](t, c.recover(lost, "--yes", "-o", "json").Fails())
		if checkReport(refused); refused.Recovered {
			t.Error("a refused recovery is reported as done")
		}
	})

	r := tc.Parse[report](t, c.recover(lost, "--yes", "--accept-loss", "-o", "json").Succeeds(`(?s)Recovered 3 .*leases can no longer be renewed`, `"warnings":\s*\[\s*"Existing leases`))
	if checkReport(r); !r.Recovered || r.CompactRevision != lastLost+2 {
		t.Fatalf("want a recovery at revision %d: %+v", lastLost+2, r)
	}
	if _, err := c.KV().Get(bounds.Context(t), healthy.key(""), clientv3.WithRev(lastLost)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("reading from before the recovery: %v", err)
	}

	// L16.
	fresh := grant(behind)
	for _, id := range []clientv3.LeaseID{inHealthy, inWhole, lostSpan} {
		if _, err := c.KV().KeepAliveOnce(bounds.Context(t), id); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			t.Errorf("renewing lease %x from before the loss: %v", id, err)
		}
	}

	// U9.
	c.awaitLog("repaired leases after a recovery")
	checkKeys := func(when string) {
		t.Helper()
		if got := c.values(allKeys); !maps.Equal(got, want) {
			t.Fatalf("%s the keys are\n%q, want\n%q", when, got, want)
		}
	}
	checkKeys("after the recovery")
	for name, id := range map[string]clientv3.LeaseID{"inGone": inGone, "onlyRegistered": onlyRegistered, "grantedLate": grantedLate, "revokedLate": revokedLate} {
		for _, p := range c.parts {
			if _, err := c.KV().Put(bounds.Context(t), p.key("orphan"), "lost", with(id)); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
				t.Errorf("a put in %s with the ended lease %s: %v", p, name, err)
			}
		}
	}
	tc.Value(c.KV().KeepAliveOnce(bounds.Context(t), fresh))(t)
	revoke(lostSpan)
	delete(want, other.key("early span"))
	delete(want, healthy.key("late span"))
	checkKeys("after revoking the lease whose record lost a span")

	newest := map[part]int64{}
	for _, p := range c.parts {
		newest[p] = keep(p.key("new"))
	}
	for _, w := range watchers {
		if r.damages(w.Span) {
			w.CheckCompacted(r.CompactRevision)
			continue
		}
		events := w.Await(newest[part{w.Span}])
		replayed := maps.Clone(before)
		maps.DeleteFunc(replayed, func(key, _ string) bool { return !w.Span.Contains(key) })
		for _, e := range events {
			if replayed[e.Key] = e.Value; e.Value == "" {
				delete(replayed, e.Key)
			}
		}
		if got := c.values(part{w.Span}); !maps.Equal(replayed, got) {
			t.Errorf("%s leads to %q, but the keys are %q", w, replayed, got)
		}
	}

	c.awaitRefilled(timeout, lost)
	checkKeys("after the removal")
	revoke(inHealthy)
	revoke(inWhole)
	maps.DeleteFunc(want, func(key, _ string) bool { return strings.HasSuffix(key, " lease") })
	checkKeys("after revoking the healthy leases")
}

// quoted is a pattern for a key in a table.
func quoted(key string) string { return regexp.QuoteMeta(strconv.Quote(key)) }
