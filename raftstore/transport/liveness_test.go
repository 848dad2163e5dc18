package transport

import (
	"errors"
	"testing"

	"braid/internal/raftid"
)

// A write that a starved peer would still answer must not end with an unknown outcome.
func TestSentWritesOutlastTheSilenceOfABusyPeer(t *testing.T) {
	for _, c := range []struct {
		name           string
		busy, linkOpen bool
		timeouts       int // until the sent call fails
	}{
		{"a busy peer", true, true, starvedTimeouts},
		{"a peer that was not busy", false, true, 1},
		{"a busy peer that has closed its links", true, false, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			tr, err := New(Config{Self: 1, Peers: map[raftid.StoreID][]string{2: {"http://127.0.0.1:1"}}}) // not started
			if err != nil {
				t.Fatal(err)
			}
			defer tr.Close()
			p := tr.peer(2)
			p.heard()
			p.calls.setUp(true)
			tr.routes.setPeerBusy(2, c.busy)
			if c.linkOpen {
				p.links.open = 1
			}
			newCall := func(write bool) *call { return &call{lingers: write, done: make(chan struct{})} }
			sent, read, unsent := newCall(true), newCall(false), newCall(true)
			if err := errors.Join(p.calls.start(sent), p.calls.start(read)); err != nil {
				t.Fatal(err)
			}
			p.calls.take()
			if err := p.calls.start(unsent); err != nil {
				t.Fatal(err)
			}
			for looks := 1; looks <= c.timeouts*tr.looksMax+1; looks++ {
				if sent.err != nil {
					t.Fatalf("the sent call has failed after %d looks", looks-1)
				}
				down, missed := p.look(false), looks > tr.looksMax
				if down != (looks == tr.looksMax+1) || (unsent.err != nil) != missed || (read.err != nil) != missed {
					t.Fatalf("look %d: down is %v, the unsent write has %v, and the read %v", looks, down, unsent.err, read.err)
				}
			}
			if sent.err == nil || !errors.Is(sent.err, ErrLost) || unsent.err.Sent {
				t.Errorf("the calls ended with %v and %v", sent.err, unsent.err)
			}
		})
	}
}
