package migration

import (
	"context"
	"errors"
	"strings"
	"testing"

	"braid/cmd/tests/patroni"
	tc "braid/cmd/tests/testcluster"
)

// patroniTTL is Patroni's default, in seconds.
const patroniTTL = 30

type patroniPair struct{ primary, replica *patroni.Member }

func startPatroni(t *testing.T, dir, store string) *patroniPair {
	p := &patroniPair{}
	p.primary, p.replica = patroni.Start(t, patroni.Config{Programs: patroni.OnPath(t), Bounds: bounds(), Dir: dir,
		Hosts: []string{store}, UseProxies: true, TTL: patroniTTL})
	p.replicate(t, "before")
	return p
}

// replicate creates a table on the primary and waits for it on the replica. Both report their new WAL position to the store.
func (p *patroniPair) replicate(t *testing.T, table string) {
	tc.Must(t, tc.ErrOf(p.primary.SQL(t.Context(), "create table "+table+" ()")))
	bounds().Eventually(t, "the replica", func(ctx context.Context) error { return tc.ErrOf(p.replica.SQL(ctx, "table "+table)) })
}

// verify requires unchanged members and an untouched leader key, and that Patroni writes to the store after a revision.
func (p *patroniPair) verify(t *testing.T, watch *recording, revision int64) {
	tc.Must(t, errors.Join(p.primary.CheckUnchanged(t.Context()), p.replica.CheckUnchanged(t.Context())))
	p.replicate(t, "after")
	bounds().Eventually(t, "Patroni's status", func(context.Context) error {
		h, ended := watch.read()
		tc.Must(t, ended)
		err := errors.New("not written since the cut-over")
		for _, e := range h {
			switch key, ok := strings.CutPrefix(e.key, patroni.Prefix); {
			case ok && (key == "leader" || e.deleted):
				t.Fatalf("Patroni's lease or leader changed: %+v", e.change)
			case ok && key == "status" && e.revision > revision:
				err = nil
			}
		}
		return err
	})
	t.Log("Patroni: the same primary and replica on the same timeline, without a restart or a change of the leader key")
}
