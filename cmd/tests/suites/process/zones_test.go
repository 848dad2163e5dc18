package process

import (
	"context"
	"fmt"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

func TestZonesAndUnequalSettings(t *testing.T) {
	tc.SkipIfShort(t)
	if !isBraid(t) {
		t.Skip("etcd has no zones")
	}
	c := tc.New(t, bounds, tc.Braid(t), 3)
	for i, n := range c.Nodes {
		n.Args = append(n.Args, "--zone=z"+"abc"[i:i+1], "--store-repair-after="+[]string{"10m", "600s", "1h"}[i])
	}
	c.StartProduction()
	awaitZones := func(want string) {
		bounds.Eventually(t, "the zones", func(context.Context) error {
			var got []string
			for _, s := range tc.Parse[struct{ Stores []struct{ Zone string } }](t, c.Admin("store", "list", "-o", "json")).Stores {
				got = append(got, s.Zone)
			}
			if strings.Join(got, " ") != want {
				return fmt.Errorf("got %q, want %s", got, want)
			}
			return nil
		})
	}
	awaitZones("za zb zc")
	c.Braid("store", "list").Succeeds(` ZONE\n`, `n2 .* zb\n`)
	c.Braid("doctor").Exits(3, ` ZONE\n`, `n2 .* zb\n`, `settings-differ .* --store-repair-after must be the same`, `10m0s on n1, n2\n`, `1h0m0s on n3\n`)

	c.Braid("store", "ok-to-stop", "--zone=zc", "--wait").Succeeds("ok to stop n3\n")
	c.Braid("store", "ok-to-stop", "--zone=zc", "--zone=za").Exits(4, "not ok to stop n1, n3")
	c.Braid("store", "ok-to-stop", "--zone=zc", "n3", "n2").Exits(4, "not ok to stop n2, n3:")
	c.Braid("store", "ok-to-stop", "--zone=zd", "-o", "json").Exits(1, `"code":"not-found"`, `known zones`)
	c.Braid("store", "ok-to-stop", "--zone=").Exits(1, `no store is known`)
	c.Braid("store", "list", "--user=app:app-password", "-o", "json").Exits(1, `"code":"denied"`)

	n3 := c.Nodes[2]
	c.StopNodes(n3)
	n3.Args = append(n3.Args, "--zone=zd", "--store-repair-after=10m")
	c.StartNodes(n3)
	awaitZones("za zb zd")
	if out := c.Braid("doctor"); out.Wait() == 1 || strings.Contains(out.Output(), "settings-differ") {
		t.Errorf("with equal settings: %s", out)
	}
	c.KillNodes(n3)
	c.Braid("doctor").Exits(3, `zone-down \(placement\): zone zd is down`, `n3 +down .* zd\n`)
	c.Braid("store", "ok-to-stop", "--zone=za").Exits(3, "not ok to stop n1")
	c.Braid("store", "ok-to-stop", "--zone=zd").Succeeds("ok to stop n3\n")
}
