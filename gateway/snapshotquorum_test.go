package gateway_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"braid/gateway"
	"braid/gateway/auth"
	"braid/gateway/auth/authtest"
	"braid/internal/export"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// stallingGroup is a placement group whose read points can be made to wait.
type stallingGroup struct {
	*authtest.Node
	stalled atomic.Bool
}

func (g *stallingGroup) ReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	for g.stalled.Load() {
		select {
		case <-ctx.Done():
			return pdpb.ReadPoint{}, ctx.Err()
		case <-time.After(time.Millisecond):
		}
	}
	return g.Node.ReadPoint(ctx)
}

// A snapshot falls back to local state only if the placement group neither has a leader nor confirms a read.
func TestSnapshotIsStaleOnlyWithoutQuorum(t *testing.T) {
	const timeout = 300 * time.Millisecond
	value := strings.Repeat("v", 64<<10) // save expects more than one chunk
	for _, tc := range []struct {
		name                                string
		busyRegion, slowPD, noLeader, local bool
	}{
		{name: "a region is busy", busyRegion: true},
		{name: "the leader is slow", slowPD: true},
		{name: "reads are confirmed by an unknown leader", busyRegion: true, noLeader: true},
		{name: "no quorum", slowPD: true, noLeader: true, local: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			group := &stallingGroup{Node: &authtest.Node{Group: authtest.NewGroup(), Revision: func() mvcc.Revision { return 1 }}}
			users, err := auth.New(auth.Config{Settings: group, Logger: zap.NewNop(), Token: "simple"})
			if err != nil {
				t.Fatal(err)
			}
			var local, busy atomic.Bool
			f := start(t, func(c *gateway.Config) {
				c.Auth, c.SnapshotDir, c.RequestTimeout, c.ElectionTimeout = users, t.TempDir, timeout, timeout/10
				c.ExportLocal = func(_ context.Context, begin export.Begin, to export.Receiver) (int64, error) {
					local.Store(true)
					return 2, errors.Join(begin(2), to.Key(&mvcc.Version{Key: []byte("old"), Value: []byte(value), Create: 2, Mod: 2, Version: 1}))
				}
			}, "m")
			f.put(t, "acknowledged", value)
			f.store.Fail = func(op string) error {
				if op == "read" && busy.Load() {
					return regionpb.ErrorOf(regionpb.NotComplete)
				}
				return nil
			}
			busy.Store(tc.busyRegion)
			group.stalled.Store(tc.slowPD)
			if tc.noLeader {
				f.cluster.leader.Store(0)
			}
			if !tc.local {
				defer time.AfterFunc(3*timeout, func() { busy.Store(false); group.stalled.Store(false) }).Stop()
			}
			data, err := f.save(t)
			if err != nil {
				t.Fatal(err)
			}
			if kvs, _, _ := read(t, data); local.Load() != tc.local || !tc.local && kvs["acknowledged"] == nil {
				t.Errorf("used local state: %v, want %v; the snapshot has %d keys", local.Load(), tc.local, len(kvs))
			}
		})
	}
}
