package remote

import (
	"fmt"
	"testing"

	"braid/pd/pdpb"
	"braid/raftstore/rpcid"
	"braid/watchsvc"
)

func TestPreviousValuesArriveWithEvents(t *testing.T) {
	const writes = 20
	for level, lookups := range map[pdpb.Level]int{pdpb.LevelStatic: writes, pdpb.LevelMembership: 3} {
		w, source, _ := watchRemotely()
		w.service.cfg.Level = func() pdpb.Level { return level }
		w.put('a')
		for i := range writes {
			rev, compacted := w.put('a').events[0].Mod, i == writes-1
			source.catchUp()
			if compacted {
				source.replicas[0].Floor = rev
			}
			w.run(pollRetry)
			v, found, err := w.hub.Previous(t.Context(), []byte("a"), rev)
			if err != nil || found == compacted || found && string(v.Value) != fmt.Sprint(rev-1) {
				t.Fatalf("level %d: before revision %d: %v, %v, %v", level, rev, v, found, err)
			}
		}
		// At level 2 only the first write, that of the poll then in flight, and the compacted one need a lookup.
		if got := w.calls[rpcid.WatchLookup]; got != lookups {
			t.Errorf("level %d: %d lookups, want %d", level, got, lookups)
		}
	}
}

func TestGetLocalReadsOnlyOwnedKeys(t *testing.T) {
	w, source, _ := watchRemotely()
	rev := w.put('a').events[0].Mod
	l := watchsvc.Lookup{Key: []byte("a"), At: rev}
	if source.service.GetLocal(&l) {
		t.Error("read from a replica that is behind")
	}
	source.catchUp()
	if !source.service.GetLocal(&l) || !l.Found || l.Version.Mod != rev {
		t.Errorf("got %v, want revision %d", l, rev)
	}
	if w.service.GetLocal(&l) || w.calls[rpcid.WatchLookup] > 0 {
		t.Error("read from another store")
	}
	w.onRead = func(s *store) { s.remove(s.replicas[0]) }
	if source.service.GetLocal(&l) {
		t.Error("kept a read during which the replica was removed")
	}
}
