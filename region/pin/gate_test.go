package pin

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

func TestGate(t *testing.T) {
	const silent = -1
	type poll struct {
		second     time.Duration
		floor, pin mvcc.Revision
		urgent     bool
		want       mvcc.Revision
	}
	for name, polls := range map[string][]poll{
		"held and released":           {{0, 10, 5, false, 5}, {999, 20, 5, true, 5}, {999, 20, 0, false, 20}},
		"pin above the compaction":    {{0, 10, 15, false, 10}},
		"limit never decreases":       {{0, 10, 0, false, 10}, {1, 20, 8, false, 10}},
		"holder dies":                 {{0, 10, 5, false, 5}, {1, 10, silent, true, 5}, {30, 20, silent, false, 5}, {31, 30, silent, false, 30}},
		"holder returns in time":      {{0, 10, silent, false, 0}, {20, 10, 5, false, 5}, {40, 10, silent, false, 5}},
		"urgent skips unknown pins":   {{0, 10, silent, false, 0}, {1, 10, silent, true, 10}},
		"each outage has its own TTL": {{0, 10, silent, false, 0}, {30, 10, silent, false, 10}, {300, 20, silent, false, 10}},
	} {
		g := gate{ttl: 30 * time.Second}
		for i, p := range polls {
			g.advance(p.floor, []Report{{Store: 1}, {Store: 2, Failed: p.pin == silent, Oldest: max(p.pin, 0)}}, p.urgent, p.second*time.Second)
			if g.limit != p.want {
				t.Errorf("%s, poll %d: limit %d, want %d", name, i, g.limit, p.want)
			}
		}
	}
}

func TestPeers(t *testing.T) {
	table := &pdpb.Cluster{Members: []pdpb.Member{{Store: pdpb.Store{ID: 1}}, {Store: pdpb.Store{ID: 2}}, {Store: pdpb.Store{ID: 3}}}}
	if got := Peers(table, 2); !slices.Equal(got, []raftid.StoreID{1, 3}) {
		t.Errorf("polls %v, want 1 and 3", got)
	}
}

func TestService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		holder := New(Config{})
		respond := holder.Respond
		s := New(Config{
			Self: 1, TTL: time.Minute, Logger: zap.NewNop(), Peers: func() []raftid.StoreID { return []raftid.StoreID{2} },
			Call: func(context.Context, raftid.StoreID) ([]byte, error) { return respond() },
		})
		expect := func(want mvcc.Revision) {
			t.Helper()
			if got := s.Limit(t.Context(), 100); got != want {
				t.Errorf("limit %d, want %d", got, want)
			}
		}
		first, second := s.Pin(3), s.Pin(3)
		holder.Pin(7)
		first()
		first()
		expect(3)
		second()
		expect(7)
		respond = func() ([]byte, error) { return nil, errors.New("down") }
		expect(7)
		time.Sleep(time.Minute)
		expect(100)
	})
}

func TestWatchersDelayCollectionForALimitedTime(t *testing.T) {
	type poll struct {
		second               time.Duration
		floor, watched, want mvcc.Revision
	}
	for name, polls := range map[string][]poll{
		"catches up":                 {{0, 10, 5, 5}, {1, 10, 8, 8}, {2, 10, 10, 10}},
		"stuck":                      {{0, 10, 5, 5}, {59, 10, 5, 5}, {60, 10, 5, 10}},
		"slow":                       {{0, 10, 5, 5}, {59, 10, 7, 7}, {60, 10, 8, 10}},
		"stuck under compactions":    {{0, 10, 5, 5}, {30, 20, 5, 5}, {60, 30, 5, 10}, {119, 40, 5, 10}, {120, 50, 5, 30}},
		"always a little behind":     {{0, 10, 5, 5}, {50, 20, 15, 15}, {100, 30, 25, 25}},
		"each delay has its own end": {{0, 10, 5, 5}, {1, 10, 0, 10}, {300, 20, 15, 15}},
	} {
		var g gate
		for i, p := range polls {
			if g.advance(p.floor, []Report{{Store: 1}, {Store: 2, Watched: p.watched}}, false, p.second*time.Second); g.limit != p.want {
				t.Errorf("%s, poll %d: limit %d, want %d", name, i, g.limit, p.want)
			}
		}
	}
}

func TestUrgentCollectionAwaitsWatchers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		holder, began := New(Config{Self: 2}), time.Now()
		holder.BindWatchers(func() mvcc.Revision { return 5 + mvcc.Revision(time.Since(began)/time.Second) })
		s := New(Config{Self: 1, Logger: zap.NewNop(), Peers: func() []raftid.StoreID { return []raftid.StoreID{2} },
			Call: func(context.Context, raftid.StoreID) ([]byte, error) { return holder.Respond() }})
		for _, step := range []struct {
			patience, returns time.Duration
			want              mvcc.Revision
		}{{2 * time.Second, 2 * time.Second, 7}, {time.Hour, 5 * time.Second, 10}} {
			s.AwaitWatchers(t.Context(), 10, step.patience)
			if got, at := s.UrgentLimit(t.Context(), 10), time.Since(began); got != step.want || at != step.returns {
				t.Errorf("limit %d after %v, want %d after %v", got, at, step.want, step.returns)
			}
		}
	})
}
