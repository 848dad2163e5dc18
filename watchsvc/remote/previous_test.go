package remote

import (
	"fmt"
	"testing"

	"braid/internal/rpcid"
	"braid/watchsvc"
)

func TestPreviousValuesArriveWithEvents(t *testing.T) {
	const writes = 20
	w, source, _ := watchRemotely()
	w.put('a')
	for i := range writes {
		rev, compacted := w.put('a').events[0].Mod, i == writes-1
		source.catchUp()
		if compacted {
			source.replicas[0].Floor = rev
		}
		w.run(pollRetry)
		lookups := []watchsvc.Lookup{{Key: []byte("a"), At: rev - 1}}
		err := w.hub.Lookup(t.Context(), lookups)
		if l := lookups[0]; err != nil || l.Found == compacted || l.Found && string(l.Version.Value) != fmt.Sprint(rev-1) {
			t.Fatalf("before revision %d: %v, %v", rev, l, err)
		}
	}
	// Only the first write, that of the poll then in flight, and the compacted one need a lookup.
	if got := w.calls[rpcid.WatchLookup]; got != 3 {
		t.Errorf("%d lookups, want 3", got)
	}
}

func TestGetLocalReadsOnlyOwnedKeys(t *testing.T) {
	w, source, _ := watchRemotely()
	rev := w.put('a').events[0].Mod
	l := watchsvc.Lookup{Key: []byte("a"), At: rev}
	if source.service.History.GetLocal(&l) {
		t.Error("read from a replica that is behind")
	}
	source.catchUp()
	if !source.service.History.GetLocal(&l) || !l.Found || l.Version.Mod != rev {
		t.Errorf("got %v, want revision %d", l, rev)
	}
	if w.service.History.GetLocal(&l) || w.calls[rpcid.WatchLookup] > 0 {
		t.Error("read from another store")
	}
	w.onRead = func(s *store) { s.remove(s.replicas[0]) }
	if source.service.History.GetLocal(&l) {
		t.Error("kept a read during which the replica was removed")
	}
}
