package host

import (
	"context"
	"testing"
)

func TestUnsentRepliesDelayOnlyTheirStore(t *testing.T) {
	const page = 1 << 20
	var unsent []func()
	m := &ReadMemory{PeerBytes: 4 * page, AfterSent: func(_ context.Context, f func()) { unsent = append(unsent, f) }}
	for range 10 {
		if a := m.account(1); a.TryGrow(2 * page) {
			m.replied(t.Context(), a, page)
		}
	}
	if len(unsent) != 4 {
		t.Fatalf("%d replies were admitted, want 4", len(unsent))
	}
	if !m.account(2).TryGrow(page) {
		t.Error("another store has to wait")
	}
	if unsent[0](); !m.account(1).TryGrow(page) {
		t.Error("a sent reply is still charged")
	}
}
