package regionclient

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"braid/internal/backoff"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// lagging has a local replica that is resolved from a given time.
type lagging struct {
	fake
	until time.Time
	alone bool
}

func (l *lagging) Alive(raftid.StoreID) bool { return !l.alone }

func (l *lagging) TryRead(*regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if time.Now().Before(l.until) {
		return nil, errNotComplete
	}
	return &regionpb.ReadResponse{}, nil
}

func (l *lagging) Read(ctx context.Context, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if err := backoff.Sleep(ctx, time.Until(l.until)); err != nil {
		return nil, err
	}
	return l.TryRead(req)
}

func TestReadsPassLaggingLocalVoter(t *testing.T) {
	refusing := refusals{1: notFound, 2: notFound, 3: notFound, 4: notFound}
	for name, tc := range map[string]struct {
		replicas  lagging
		lag, took time.Duration // took is for ten reads
		calls     int
		starting  bool
	}{
		"slightly behind":   {lag: localTimeout / 2, took: localTimeout / 2},
		"far behind":        {lag: time.Hour, took: localTimeout, calls: 10},
		"catching up":       {starting: true, lag: time.Hour, calls: 10},
		"catching up alone": {starting: true, replicas: lagging{alone: true}, lag: time.Hour, took: time.Hour},
		"no peer is up":     {replicas: lagging{alone: true}, lag: time.Hour, took: time.Hour},
		"peers refuse":      {replicas: lagging{fake: fake{refusals: refusing}}, lag: localTimeout * 3 / 2, took: localTimeout * 3 / 2, calls: 4},
	} {
		for _, span := range []mvcc.Span{mvcc.Key([]byte("k")), {}} {
			synctest.Test(t, func(t *testing.T) {
				l, began := tc.replicas, time.Now()
				l.epoch, l.until = epoch, began.Add(tc.lag)
				c := l.client()
				c.cfg.Local, c.cfg.Network = &l, &l
				c.cfg.CaughtUp = func() bool { return !tc.starting }
				for range 10 {
					if _, err := c.Read(t.Context(), region(pdpb.Voter), &regionpb.ReadRequest{Span: span}); err != nil {
						t.Fatalf("%s, %v: %v", name, span, err)
					}
				}
				if took := time.Since(began); took != tc.took || len(l.called) != tc.calls {
					t.Errorf("%s, %v: took %v and called %v", name, span, took, l.called)
				}
			})
		}
	}
}
