package leaderlog

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

func newLog(t *testing.T) (l *Log, expect func(...string)) {
	core, logs := observer.New(zap.InfoLevel)
	return New(zap.New(core), func(id raftid.StoreID) string { return fmt.Sprint("n", uint64(id)) }), func(want ...string) {
		t.Helper()
		var got []string
		for _, e := range logs.TakeAll() {
			got = append(got, fmt.Sprint(e.Message, " ", e.ContextMap()))
		}
		if !slices.Equal(got, want) {
			t.Errorf("logged %q, want %q", got, want)
		}
	}
}

func TestPDChangesAreLoggedOnce(t *testing.T) {
	l, expect := newLog(t)
	for _, g := range []group{{term: 1}, {leader: 1, term: 2}, {leader: 1, term: 2}, {term: 3}, {term: 4}, {leader: 2, term: 4}} {
		l.Tick(0, g.leader, g.term)
	}
	expect("PD leader changed map[leader:n1 previous-leader:none term:2]",
		"PD leader lost map[previous-leader:n1 term:3]",
		"PD leader changed map[leader:n2 previous-leader:n1 term:4]")
}

func TestChangesOfOneRegionAreCombined(t *testing.T) {
	l, expect := newLog(t)
	d, observe := &pdpb.Descriptor{ID: 7, Span: mvcc.Span{Start: []byte("a\xff")}}, l.Region()
	observe(d, 1, 1)
	l.Tick(0, 0, 0)
	expect(`region leader changed map[elections:1 leader:n1 previous-leader:none range:["a\xff",+inf) region:7 term:1]`)
	observe(d, 0, 2)
	observe(d, 2, 2)
	observe(d, 3, 3)
	l.Tick(interval-time.Millisecond, 0, 0)
	expect()
	l.Tick(interval, 0, 0)
	expect(`region leader changed map[elections:2 leader:n3 previous-leader:n1 range:["a\xff",+inf) region:7 term:3]`)
	observe(d, 3, 3)
	l.Flush()
	expect()
}

func TestManyRegionsAreSummarized(t *testing.T) {
	l, expect := newLog(t)
	observers := make([]func(*pdpb.Descriptor, raftid.StoreID, uint64), 3000)
	for i := range observers {
		observers[i] = l.Region()
		observers[i](&pdpb.Descriptor{ID: pdpb.RegionID(i + 1)}, 3, 1)
	}
	l.Flush()
	for i, observe := range observers {
		observe(&pdpb.Descriptor{ID: pdpb.RegionID(i + 1)}, raftid.StoreID(i%3), 2)
	}
	l.Flush()
	const summary = "leader changed in many regions map[first-regions:[1 2 3 4 5 6 7 8] "
	expect(summary+"leaders:map[n3:3000] previous-leaders:map[none:3000] regions:3000]",
		summary+"leaders:map[n1:1000 n2:1000 none:1000] previous-leaders:map[n3:3000] regions:3000]")
}
