package transport

import (
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/raftstore/standing"
)

// ignoreMachineLoad keeps a store from counting as busy because other processes delay it. Busy stores say nothing about
// their paths, and at the tests' ping interval a loaded machine makes every store busy.
func ignoreMachineLoad(_ int, tr *Transport) { tr.delayMax = math.MaxInt64 }

func TestProbesCarryComplaintsAndImpairment(t *testing.T) {
	var impaired [3]atomic.Bool
	nodes := cluster(t, 3, nil, func(i int, tr *Transport) {
		ignoreMachineLoad(i, tr)
		tr.ReportClaim(func() standing.Claim { return standing.Claim{Impaired: impaired[i].Load()} })
	})
	a, b, c := nodes[0], nodes[1], nodes[2]
	a.Complain([]raftid.StoreID{b.cfg.Self})
	eventually(t, "the complaint", func() bool { path := b.Paths()[a.cfg.Self]; return path.Heard && path.Complains && path.RoundTrip > 0 })
	if c.Paths()[a.cfg.Self].Complains {
		t.Error("another peer has the complaint too")
	}
	impaired[1].Store(true)
	eventually(t, "all to find one last choice", func() bool { return b.LocalIsLastChoice() && a.IsLastChoice(b.cfg.Self) && c.IsLastChoice(b.cfg.Self) })
	if a.LocalIsLastChoice() || b.IsLastChoice(a.cfg.Self) {
		t.Error("a store that is not impaired is a last choice")
	}
	impaired[2].Store(true)
	eventually(t, "an impaired majority to be normal", func() bool { return !b.LocalIsLastChoice() && !c.LocalIsLastChoice() && !a.IsLastChoice(b.cfg.Self) })
}

func TestPathIsBlockedWhileItsFramesAreStuck(t *testing.T) {
	var stuck atomic.Bool
	release := make(chan struct{})
	nodes := cluster(t, 2, nil, func(i int, tr *Transport) {
		ignoreMachineLoad(i, tr)
		tr.Handle(KindOrder, func(raftid.StoreID, []byte) {
			if stuck.Load() {
				<-release
			}
		})
	})
	unblock := sync.OnceFunc(func() { close(release) })
	defer unblock()
	from, to := nodes[0], nodes[1].cfg.Self
	stuck.Store(true)
	eventually(t, "a blocked path to a live peer", func() bool {
		from.Send(to, KindOrder, []byte{1})
		return from.Blocked(to) && from.Paths()[to].Blocked
	})
	unblock()
	eventually(t, "an open path", func() bool { return !from.Blocked(to) })
}

// The doctor's blocked-data rests on Path.Blocked, so the nearest healthy cases must not set it.
func TestPathIsNotBlockedWithoutCause(t *testing.T) {
	tr, err := New(Config{Self: 1, Peers: map[raftid.StoreID][]string{2: {"http://127.0.0.1:1"}}}) // not started
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	p, longAgo := tr.peer(2), time.Now().Add(-time.Hour)
	expect := func(what string, blocked bool) {
		t.Helper()
		if path := tr.Paths()[2]; path.Blocked != blocked {
			t.Errorf("%s: the path is %+v", what, path)
		}
	}
	p.path.doubted = longAgo
	expect("the peer is down", false)
	p.heard()
	p.path.endDoubt()
	pings := &pingClock{origin: longAgo}
	p.path.stream.Store(&openStream{pings: pings})
	p.measured(time.Millisecond)
	expect("the stream has been idle for an hour", false)
	p.measured(tr.cfg.blockedAfter())
	expect("one ping has waited behind a burst of data", false)
	pings.next(tr.cfg.blockedAfter())
	expect("a ping has no response", true)
}

// A lack of CPU at either end explains slow responses, so they are no evidence against the path.
func TestBusyStoresSayNothingAboutTheirPath(t *testing.T) {
	for name, makeBusy := range map[string]func(*Transport){
		"local":  keepBusy,
		"remote": func(tr *Transport) { tr.routes.setPeerBusy(2, true) },
	} {
		t.Run(name, func(t *testing.T) {
			tr, err := New(Config{Self: 1, Peers: map[raftid.StoreID][]string{2: {"http://127.0.0.1:1"}}}) // not started
			if err != nil {
				t.Fatal(err)
			}
			defer tr.Close()
			p := tr.peer(2)
			p.heard()
			p.takeFlags(probeComplains)
			p.path.doubted = time.Now().Add(-tr.cfg.blockedAfter())
			if path := tr.Paths()[2]; !path.Complains || !path.Blocked || !tr.Blocked(2) {
				t.Fatalf("without a busy store, the path is %+v; want a complaint and a blocked path", path)
			}
			makeBusy(tr)
			if path := tr.Paths()[2]; path.Complains || path.RoundTrip != 0 || path.Blocked || tr.Blocked(2) {
				t.Errorf("with a busy store, the path is %+v; want no evidence against it", path)
			}
			p.measured(time.Second)
			if len(p.path.samples) > 0 {
				t.Errorf("the round trips %v were recorded with a busy store", p.path.samples)
			}
		})
	}
}

// The tests with real peers override this limit. Without it, every store would be busy and no path would be judged.
func TestShortDelaysAreNoLackOfCPU(t *testing.T) {
	tr, err := New(Config{Self: 1, PingInterval: 200 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	if want := 50 * time.Millisecond; tr.delayMax != want {
		t.Errorf("a look may be late by %v, want %v", tr.delayMax, want)
	}
}

// The receiver takes 2 ms for each frame, like a link of 8 MB/s, and the sender keeps its queue full.
func TestPathReportsTheBacklogOfANarrowLink(t *testing.T) {
	nodes := cluster(t, 2, nil, func(i int, tr *Transport) {
		ignoreMachineLoad(i, tr)
		tr.Handle(KindOrder, func(raftid.StoreID, []byte) { <-time.After(2 * time.Millisecond) })
	})
	from, to := nodes[0], nodes[1].cfg.Self
	eventually(t, "a first round trip", func() bool { return from.Paths()[to].RoundTrip > 0 })
	frame := make([]byte, 16<<10)
	eventually(t, "a backlog", func() bool {
		for range 8 {
			from.Send(to, KindOrder, frame)
		}
		return from.Paths()[to].BacklogBytes >= 64<<10
	})
	eventually(t, "no backlog", func() bool { return from.Paths()[to].BacklogBytes == 0 })
}
