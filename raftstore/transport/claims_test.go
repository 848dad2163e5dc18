package transport

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"braid/internal/cursor"
	"braid/internal/raftid"
	"braid/raftstore/standing"
)

func TestProbesCarryClaims(t *testing.T) {
	var claim atomic.Pointer[standing.Claim]
	claim.Store(&standing.Claim{CatchingUp: true, ElectionTimeout: 3 * time.Second, Index: 70})
	nodes := cluster(t, 3, nil, func(i int, tr *Transport) {
		if i == 1 {
			tr.ReportClaim(func() standing.Claim { return *claim.Load() })
		}
	})
	a, b, plain := nodes[0], nodes[1].cfg.Self, nodes[2].cfg.Self
	eventually(t, "a store that catches up", func() bool { return a.Standing(b) == standing.CatchingUp && a.Standing(plain) == standing.Normal })
	if timeout := a.Paths()[b].ElectionTimeout; timeout != 3*time.Second || a.HighestIndex() != 70 {
		t.Errorf("the election timeout is %v and the index %d", timeout, a.HighestIndex())
	}
	claim.Store(&standing.Claim{Declared: true, ElectionTimeout: time.Second, Index: 60})
	eventually(t, "a last choice", func() bool { return a.Standing(b) == standing.LastChoice })
	if a.HighestIndex() != 70 {
		t.Errorf("the highest index has fallen to %d", a.HighestIndex())
	}
}

func TestReceivedEntriesDoNotCountAsTraffic(t *testing.T) {
	var arrived atomic.Bool
	nodes := cluster(t, 2, nil, func(_ int, tr *Transport) { tr.HandleRaft(func(raftid.StoreID, cursor.Pieces) { arrived.Store(true) }) })
	from, to, batch := nodes[0], nodes[1], make([]byte, 1<<20)
	eventually(t, "a batch", func() bool { return from.SendRaft(to.cfg.Self, false, batch) && arrived.Load() })
	if sent, received := from.Paths()[to.cfg.Self].SentBytes, to.Paths()[from.cfg.Self].ReceivedBytes; sent < 1<<20 || received >= 1<<20 {
		t.Errorf("%d bytes count as sent and %d as received", sent, received)
	}
}

// A far follower would otherwise put its round trips down to the writes of its own clients.
func TestSentRequestsDoNotCountAsTraffic(t *testing.T) {
	const write, size = 40, 1 << 20
	nodes := cluster(t, 2, nil, func(_ int, tr *Transport) {
		tr.HandleCall(write, func(_ context.Context, _ raftid.StoreID, _ []byte, reply func([]byte, error)) { reply(nil, nil) })
	})
	from, to := nodes[0], nodes[1]
	eventually(t, "a call", func() bool {
		_, err := from.Call(t.Context(), to.cfg.Self, write, make([]byte, size))
		return err == nil
	})
	if sent, received := from.Paths()[to.cfg.Self].SentBytes, to.Paths()[from.cfg.Self].ReceivedBytes; sent >= size || received < size {
		t.Errorf("%d bytes count as sent and %d as received", sent, received)
	}
}

func TestSnapshotsCountAsTrafficAtBothEnds(t *testing.T) {
	const size = 1 << 20
	nodes := cluster(t, 2, nil, func(_ int, tr *Transport) {
		tr.HandleSnapshot(func(_ context.Context, _ raftid.StoreID, _ raftid.GroupID, _ []byte, r io.Reader) error {
			_, err := io.Copy(io.Discard, r)
			return err
		})
	})
	from, to := nodes[0], nodes[1]
	eventually(t, "a connection", func() bool { return from.Alive(to.cfg.Self) })
	err := from.SendSnapshot(t.Context(), to.cfg.Self, 1, []byte{1}, func(w io.Writer) error {
		_, err := w.Write(make([]byte, size))
		return err
	})
	sent, received := from.Paths()[to.cfg.Self].SentBytes, to.Paths()[from.cfg.Self].ReceivedBytes
	if err != nil || sent < size || received < size {
		t.Errorf("%d bytes count as sent and %d as received; %v", sent, received, err)
	}
}
