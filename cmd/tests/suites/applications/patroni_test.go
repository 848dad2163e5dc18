package applications

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/patroni"
	tc "braid/cmd/tests/testcluster"
)

func TestPatroni(t *testing.T) {
	skipUnlessEnabled(t)
	programs := patroni.Pinned(t)
	boundaries := prefixed(patroni.Prefix, "initialize", "leader", "members/second", "status")
	// This release does not log in again for a renewal, and so can lose its lease with a node of either store.
	onStores(t, tlsOnly, boundaries, func(t *testing.T, c cluster) {
		primary, replica := patroni.Start(t, patroni.Config{Programs: programs, Bounds: bounds, Dir: c.Dir, Hosts: c.Endpoints(), Certificate: c.Credentials(), TTL: leaseSeconds})
		tc.Value(primary.SQL(bounds.Context(t), "create table items (item int)"))(t)
		w := startWriter(t, func(ctx context.Context, item int) error {
			return tc.ErrOf(primary.SQL(ctx, fmt.Sprintf("insert into items values (%d)", item)))
		})
		c.killInTurn(func(when string) {
			w.await(when)
			reconfigure(t, primary, replica, when)
			tc.Must(t, errors.Join(primary.CheckUnchanged(bounds.Context(t)), replica.CheckUnchanged(bounds.Context(t))))
		})
		acked := w.stop()
		// Replication is asynchronous, so a failover keeps only what has arrived.
		bounds.Eventually(t, "replicating", func(ctx context.Context) error { return checkRows(ctx, replica, acked) })

		// The replica may take over only through the expiry of a lease, which must also work without a node.
		tc.Must(t, primary.Crash(bounds.Context(t)))
		c.KillNodes(c.Leader())
		bounds.Eventually(t, "the failover", func(ctx context.Context) error {
			_, err := replica.Status(ctx, patroni.Primary)
			if err != nil {
				return err
			}
			return tc.ErrOf(replica.SQL(ctx, "insert into items values (0)"))
		})
		tc.Must(t, checkRows(bounds.Context(t), replica, acked))

		var leaders []string // a deletion has no value
		for _, e := range c.history(prefixSpan(patroni.Prefix + "leader")) {
			leaders = append(leaders, e.Value)
		}
		if want := []string{primary.Name, "", replica.Name}; !slices.Equal(slices.Compact(leaders), want) {
			t.Errorf("the leader key had the values %q, want %q", leaders, want)
		}
	})
}

// reconfigure sends a setting from one member to the other. It travels through the store and the other's watch.
func reconfigure(t *testing.T, from, to *patroni.Member, when string) {
	const parameter = "braid.step" // PostgreSQL accepts any name with a dot
	bounds.Eventually(t, "changing a setting "+when, func(ctx context.Context) error { return from.SetParameter(ctx, parameter, when) })
	bounds.Eventually(t, "receiving the setting "+when, func(ctx context.Context) error {
		value, err := to.SQL(ctx, "show "+parameter)
		if err == nil && value != when {
			err = fmt.Errorf("it is still %q", value)
		}
		return err
	})
}

func checkRows(ctx context.Context, m *patroni.Member, items []int) error {
	out, err := m.SQL(ctx, "table items")
	if err != nil {
		return err
	}
	rows := strings.Fields(out)
	for _, item := range items {
		if !slices.Contains(rows, fmt.Sprint(item)) {
			return fmt.Errorf("%s lacks the acknowledged row %d", m.Name, item)
		}
	}
	return nil
}
