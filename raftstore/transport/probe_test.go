package transport

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/mem"

	"braid/internal/cursor"
	"braid/internal/raftid"
	"braid/raftstore/route"
)

// awaitRelaxed waits until a store's probes to a peer ask for no response.
func awaitRelaxed(t *testing.T, n *node, to raftid.StoreID) {
	t.Helper()
	eventually(t, "reduced probing", func() bool { return n.routes.probeFlags(to)&probeNoResponse != 0 })
}

// callUntilCleanup keeps one call of echoCalls in flight.
func callUntilCleanup(t *testing.T, n *node, to raftid.StoreID) {
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for t.Context().Err() == nil {
			_, _ = n.Call(t.Context(), to, 40, nil) // the tests make calls fail
			time.Sleep(time.Millisecond)
		}
	}()
}

// keepBusy makes the next probes say that the store is busy, so that its responses to calls count.
func keepBusy(tr *Transport) {
	tr.routes.mu.Lock()
	defer tr.routes.mu.Unlock()
	tr.routes.table.Delayed()
	tr.routes.table.Delayed()
}

func TestIdleStoresSendLittleButProbes(t *testing.T) {
	t.Parallel()
	var c counts
	var downs atomic.Int64
	proxied(t, 2, func(_ int, tr *Transport) {
		c.attach(tr)
		tr.OnDown(func(raftid.StoreID) { downs.Add(1) })
	})
	// A busy machine causes full probing for a while, which sends as many pings as probes.
	const probes = 16
	eventually(t, "a run of probes without pings", func() bool {
		pings, first := c.messages[TrafficPing].Load(), c.messages[TrafficProbe].Load()
		eventually(t, "probes", func() bool { return c.messages[TrafficProbe].Load() >= first+probes })
		return c.messages[TrafficPing].Load() == pings
	})
	if n := downs.Load(); n != 0 {
		t.Errorf("%d peers were reported down", n)
	}
}

// A response is a claim and a probe.
func TestProbeIsAnsweredUnlessItDeclines(t *testing.T) {
	tr, err := New(Config{Self: 1, Peers: map[raftid.StoreID][]string{2: {"http://127.0.0.1:1"}}})
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	for flags, want := range map[byte]int{0: 2, probeTwoWay: 2, probeTwoWay | probeAcknowledges: 2, probeTwoWay | probeNoResponse: 0} {
		q := newSendQueue(linkQueueBytes)
		q.setUp(true)
		tr.peer(2).takeProbe(q, &padder{peer: tr.peer(2)}, flags, nil)
		if got := len(q.takeFrames(batchBytes)); got != want {
			t.Errorf("flags %b: %d frames, want %d", flags, got, want)
		}
	}
}

func TestFailuresAreNoticedWithReducedProbing(t *testing.T) {
	for name, calls := range map[string]bool{"idle": false, "with calls": true} {
		t.Run("stalled disk, "+name, func(t *testing.T) {
			t.Parallel()
			var stalled atomic.Bool
			nodes, _ := proxied(t, 2, func(i int, tr *Transport) {
				tr.cfg.Stalled = func() bool { return i == 1 && stalled.Load() }
				tr.ReportDiskFull(func() bool { // called for each probe
					if calls {
						keepBusy(tr)
					}
					return false
				})
				echoCalls(i, tr)
			})
			if calls {
				callUntilCleanup(t, nodes[0], 2)
			}
			awaitRelaxed(t, nodes[0], 2)
			stalled.Store(true)
			eventually(t, "that the store is down", func() bool { return !nodes[0].Alive(2) })
			stalled.Store(false)
			eventually(t, "that the store is back", func() bool { return nodes[0].Alive(2) })
		})
		t.Run("one store's connections fail, "+name, func(t *testing.T) {
			t.Parallel()
			nodes, ways := proxied(t, 2, echoCalls)
			if calls {
				callUntilCleanup(t, nodes[0], 2)
			}
			awaitRelaxed(t, nodes[0], 2)
			ways[0][1].Block()
			eventually(t, "a detour", func() bool { return nodes[0].Route(2) == route.Route{Reverse: true} })
		})
	}
}

// scriptedLink hands what is sent to the test.
type scriptedLink struct {
	messageStream
	sent chan []Kind
}

func (s scriptedLink) SendMsg(m any) error {
	var kinds []Kind
	err := eachFrame(cursor.NewPieces(m.(mem.BufferSlice).Materialize()), func(kind Kind, _ cursor.Pieces) { kinds = append(kinds, kind) })
	s.sent <- kinds
	return err
}

func TestProbesJoinHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := &Transport{cfg: Config{PingInterval: 250 * time.Millisecond}, ctx: t.Context()}
		tr.routes.table = route.NewTable(1)
		p := newPeer(tr, 2)
		p.links.outgoing.setUp(true)
		const heartbeats = 20
		link := scriptedLink{sent: make(chan []Kind, 2*heartbeats)}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- p.sendProbes(ctx, link) }()
		for range heartbeats {
			time.Sleep(100 * time.Millisecond)
			p.links.outgoing.push(frame{KindRaftUrgent, nil})
		}
		synctest.Wait()
		stop()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		close(link.sent)
		messages, probes := 0, 0
		for kinds := range link.sent {
			messages++
			if kinds[len(kinds)-1] == kindProbe {
				probes++
			}
		}
		if messages != 1+heartbeats || probes != 1+heartbeats/2 {
			t.Errorf("%d heartbeats took %d messages, with %d probes", heartbeats, messages, probes)
		}
	})
}

func TestSilenceOfAStream(t *testing.T) {
	for name, tc := range map[string]struct {
		run  func(c *pingClock)
		want time.Duration
	}{
		"idle":                      {func(*pingClock) {}, 0},
		"unanswered ping":           {func(c *pingClock) { c.next(0) }, time.Second},
		"ping to a silent peer":     {func(c *pingClock) { c.next(time.Second) }, 2 * time.Second},
		"completed send":            {func(c *pingClock) { c.beginSend(); c.endSend() }, 0},
		"blocked send":              {func(c *pingClock) { c.beginSend() }, time.Second},
		"response to an older ping": {func(c *pingClock) { c.next(0); c.beginSend(); c.answered(nil) }, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &pingClock{origin: time.Now()}
			c.next(0)
			c.answered(nil)
			time.Sleep(time.Minute)
			tc.run(c)
			time.Sleep(time.Second)
			if got := c.silence(); got != tc.want {
				t.Errorf("%s: silent for %v, want %v", name, got, tc.want)
			}
		})
	}
}

// The first frame after the failure fills the connection, so no ping can follow it.
func TestBlockedStreamIsReopened(t *testing.T) {
	t.Parallel()
	var received atomic.Int64
	nodes, ways := proxied(t, 2, func(_ int, tr *Transport) {
		tr.HandleRaft(func(raftid.StoreID, cursor.Pieces) { received.Add(1) })
	})
	awaitRelaxed(t, nodes[0], 2)
	ways[0][1].Forget()
	ways[1][0].Forget()
	large := make([]byte, 1<<20)
	eventually(t, "a frame on a new stream", func() bool {
		for range 32 {
			nodes[0].Send(2, KindRaft, large)
		}
		return received.Load() > 0
	})
}

func TestRoundTripsAreSampled(t *testing.T) {
	t.Parallel()
	var c counts
	var samples atomic.Int64
	proxied(t, 2, func(i int, tr *Transport) {
		if i == 0 {
			c.attach(tr)
			tr.cfg.Metrics.RoundTrip = func(raftid.StoreID, time.Duration) { samples.Add(1) }
		}
	})
	began := time.Now()
	// A new link is unsteady, so it has a ping in each interval. The count includes responses to the peer's.
	eventually(t, "pings", func() bool { return samples.Load() > 0 && c.messages[TrafficPing].Load() >= 12 })
	got := samples.Load()
	if want := 2 + int64(time.Since(began)/(roundTripIntervals*250*time.Millisecond)); got > want {
		t.Errorf("%d samples, want at most %d", got, want)
	}
}

// Pongs keep the route direct, but heartbeats must not be left to a link that delivers nothing.
func TestHeartbeatsAreCopiedOffASilentLink(t *testing.T) {
	tr, err := New(Config{Self: 1, Peers: map[raftid.StoreID][]string{2: {"http://127.0.0.1:1"}}}) // not started
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	p := tr.peer(2)
	p.links.outgoing.setUp(true)
	p.frames.setUp(true)
	p.takeResponse(probeTwoWay, nil)
	for tick := 1; tick <= route.SuspectTicks; tick++ {
		tr.routes.tick(false)
		tr.routes.responded(2)
		p.links.renewIfSilent(2 * tr.looksMax)
		p.reroute()
		tr.SendHeartbeats(2, []byte{0})
		copied := len(p.frames.takeFrames(batchBytes)) > 0
		if copied != (tick == route.SuspectTicks) {
			t.Errorf("tick %d: copied is %v", tick, copied)
		}
	}
}
