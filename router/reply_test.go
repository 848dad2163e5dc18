package router

import (
	"context"
	"testing"
)

// A select between the two would lose every second commit, so 64 rounds cannot pass by chance.
func TestArrivedReplyCountsAfterTheDeadline(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	replies := make(chan reply, 1)
	for range 64 {
		replies <- reply{rev: 7}
		p, ok := nextReply(ctx, replies)
		if !ok || p.rev != 7 {
			t.Fatalf("nextReply returned %+v, %v; want the commit at revision 7", p, ok)
		}
	}
	_, ok := nextReply(ctx, replies)
	if ok {
		t.Error("nextReply returned a reply that was never sent")
	}
}
