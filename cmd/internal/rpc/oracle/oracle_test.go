package oracle_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/rpc/oracle/oracletest"
	"braid/gateway/auth"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// start returns an oracle that has ordered a request, and the group that runs its clock.
func start(t *testing.T) (context.Context, *oracle.Oracle, oracle.Config, *task.Group) {
	cfg := oracletest.Config(t, pdpb.MultiGroup, []byte("m"))
	o := oracletest.New(t, cfg)
	if err := o.Start(); err != nil {
		t.Fatal(err)
	}
	cfg.Network.Start()
	clock := task.NewGroup()
	t.Cleanup(clock.Close)
	clock.Go(func(ctx context.Context) { oracletest.Tick(ctx, o, cfg.Host) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	if err := o.RegisterStore(ctx, pdpb.Store{ID: 1, Name: "n1"}); err != nil {
		t.Fatal(err)
	}
	return ctx, o, cfg, clock
}

func TestRefusalsAreRegionErrors(t *testing.T) {
	ctx, o, _, _ := start(t)
	if _, err := o.Compact(ctx, 2, pdpb.CompactHash{}); !errors.Is(err, regionpb.ErrorOf(regionpb.FutureRevision)) {
		t.Errorf("compaction of a future revision: %v", err)
	}
	if _, err := o.Compact(ctx, 1, pdpb.CompactHash{}); err != nil {
		t.Fatal(err)
	}
	if _, err := o.Compact(ctx, 1, pdpb.CompactHash{}); !errors.Is(err, regionpb.ErrorOf(regionpb.Compacted)) {
		t.Errorf("repeated compaction: %v", err)
	}
	if p, err := o.ReadPoint(ctx); err != nil || p.Rev != 1 || p.Floor != 1 {
		t.Errorf("read point %+v, %v", p, err)
	}
}

func TestSettings(t *testing.T) {
	ctx, o, _, _ := start(t)
	fence, _ := o.Settings.Settings()
	waited := make(chan error, 1)
	go func() { waited <- o.Settings.WaitSettings(ctx, fence+1) }()
	change := []pdpb.Setting{{Name: "a", Value: []byte("1")}}
	if _, err := o.Settings.ChangeSettings(ctx, fence+1, change); err != nil {
		t.Fatal(err)
	}
	if err := <-waited; err != nil {
		t.Fatal(err)
	}
	if now, list := o.Settings.Settings(); now != fence+1 || len(list) != 1 || list[0].Name != "a" {
		t.Errorf("fence %d, settings %v", now, list)
	}
	if _, err := o.Settings.ChangeSettings(ctx, fence+1, change); !errors.Is(err, auth.ErrOvertaken) {
		t.Errorf("change under an old fence: %v", err)
	}
}

func TestOwnSuspensionIsNoEvidenceAgainstPD(t *testing.T) {
	_, o, cfg, clock := start(t)
	clock.Close()
	cfg.Raft.Close() // PD falls silent
	now := time.Hour
	if o.Tick(now); o.KnownLeader() != 1 {
		t.Error("the leader was forgotten at the first tick after a suspension")
	}
	for range 3 * cfg.DownAfter / oracle.TickInterval {
		now += oracle.TickInterval
		o.Tick(now)
	}
	if leader := o.KnownLeader(); leader != 0 {
		t.Errorf("store %s is still the known leader after a long silence", leader)
	}
}
