package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"braid/internal/cursor"
	"braid/internal/raftid"
	"braid/raftstore/route"
	"braid/raftstore/transport/transporttest"
)

// proxied starts n transports. ways[a][b] carries the connections that a opens to b.
func proxied(t *testing.T, n int, setup func(i int, tr *Transport)) (nodes []*node, ways [][]*transporttest.Proxy) {
	t.Helper()
	listeners := make([]net.Listener, n)
	for i := range listeners {
		var err error
		if listeners[i], err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			t.Fatal(err)
		}
	}
	for a := range n {
		peers := map[raftid.StoreID][]string{}
		ways = append(ways, make([]*transporttest.Proxy, n))
		for b, l := range listeners {
			ways[a][b] = transporttest.NewProxy(t, l.Addr().String())
			peers[raftid.StoreID(b+1)] = []string{"http://" + ways[a][b].Addr()}
		}
		// The production interval: with one near the scheduler's delays, links would fail by themselves.
		cfg := Config{Self: raftid.StoreID(a + 1), ClusterID: 77, Peers: peers, PingInterval: 250 * time.Millisecond, DownAfter: 5 * time.Second, BackoffMax: 50 * time.Millisecond}
		nodes = append(nodes, start(t, cfg, listeners[a], func(tr *Transport) { setup(a, tr) }))
	}
	return nodes, ways
}

// Calls that are in flight when a link fails, or when it returns, are executed once and get their responses.
func TestCallsSurviveRouteChanges(t *testing.T) {
	for name, c := range map[string]struct {
		cut  [][2]int
		want route.Route
	}{
		"one store cannot dial":      {[][2]int{{0, 1}, {0, 2}, {2, 0}}, route.Route{Reverse: true}},
		"missing link":               {[][2]int{{0, 1}, {1, 0}}, route.Route{Via: 3}},
		"only the relay can dial":    {[][2]int{{0, 1}, {1, 0}, {0, 2}, {1, 2}}, route.Route{Via: 3}},
		"the relay cannot dial back": {[][2]int{{0, 1}, {1, 0}, {2, 0}, {2, 1}}, route.Route{Via: 3}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var executed sync.Map
			var downs, frames, snapshotBytes atomic.Int64
			nodes, ways := proxied(t, 3, func(_ int, tr *Transport) {
				tr.OnDown(func(raftid.StoreID) { downs.Add(1) })
				tr.HandleRaft(func(raftid.StoreID, cursor.Pieces) { frames.Add(1) })
				tr.HandleCall(40, func(_ context.Context, from raftid.StoreID, b []byte, reply func([]byte, error)) {
					if _, again := executed.LoadOrStore(string(b[:16]), true); again || from != 1 {
						t.Errorf("call %s from %v: repeated %v", b[:16], from, again)
					}
					time.AfterFunc(time.Millisecond, func() { reply(b, nil) })
				})
				tr.HandleSnapshot(func(_ context.Context, _ raftid.StoreID, _ raftid.GroupID, _ []byte, r io.Reader) error {
					n, err := io.Copy(io.Discard, r)
					snapshotBytes.Store(n)
					return err
				})
			})
			a := nodes[0]
			eventually(t, "a link", func() bool { return a.routes.works(2, route.Direct) })
			var calls, answered atomic.Int64
			var callers sync.WaitGroup
			ctx, stop := context.WithCancel(t.Context())
			defer callers.Wait()
			defer stop()
			for i := range 4 {
				callers.Go(func() {
					for ctx.Err() == nil {
						request := append(fmt.Appendf(nil, "%016d", calls.Add(1)), make([]byte, i<<14)...)
						response, err := a.Call(ctx, 2, 40, request)
						ce, _ := errors.AsType[*CallError](err)
						switch {
						case err == nil && bytes.Equal(request, response):
							answered.Add(1)
						case ce != nil && !ce.Sent:
							if _, ran := executed.Load(string(request[:16])); ran {
								t.Errorf("a call that was not sent was executed")
							}
							time.Sleep(time.Millisecond) // a caller's backoff
						case ctx.Err() == nil:
							t.Errorf("call %s: %v", request[:16], err)
						}
					}
				})
			}
			progress := func(r route.Route) {
				t.Helper()
				eventually(t, "route "+r.String(), func() bool { return a.Route(2) == r })
				n := answered.Load()
				eventually(t, "responses", func() bool { return answered.Load() > n+100 })
			}
			progress(route.Direct)
			for _, w := range c.cut {
				ways[w[0]][w[1]].Block()
			}
			progress(c.want)
			if a.Direct(2) {
				t.Error("a blocked link counts as direct")
			}
			eventually(t, "a heartbeat", func() bool { return a.SendHeartbeats(2, []byte("x")) && frames.Load() > 0 })
			err := a.SendSnapshot(t.Context(), 2, 1, nil, func(w io.Writer) error { _, err := w.Write(make([]byte, 9<<20)); return err })
			if err != nil || snapshotBytes.Load() != 9<<20 {
				t.Errorf("snapshot of %d bytes: %v", snapshotBytes.Load(), err)
			}
			for _, w := range c.cut {
				ways[w[0]][w[1]].Unblock()
			}
			eventually(t, "a direct link beside the detour", func() bool { return a.Direct(2) && a.Route(2) != route.Direct })
			progress(route.Direct)
			if n := downs.Load(); n != 0 {
				t.Errorf("%d peers were reported down", n)
			}
		})
	}
}

// A sequence keeps only what is unacknowledged, also if the receiver has nothing to send.
func TestSequenceFreesAcknowledgedMessages(t *testing.T) {
	var received atomic.Int64
	nodes := cluster(t, 2, nil, func(_ int, tr *Transport) {
		tr.HandleCall(40, func(_ context.Context, _ raftid.StoreID, _ []byte, reply func([]byte, error)) {
			received.Add(1)
			reply(make([]byte, ackBytes), nil)
		})
	})
	eventually(t, "a call", func() bool { _, err := nodes[0].Call(t.Context(), 2, 40, nil); return err == nil })
	served := &nodes[1].peer(1).served
	eventually(t, "an acknowledgement", func() bool {
		served.mu.Lock()
		defer served.mu.Unlock()
		seq := served.server.seq
		seq.mu.Lock()
		defer seq.mu.Unlock()
		return seq.acked == uint64(received.Load()) && len(seq.unacked) == 0
	})
}

func TestClosedLinksDoNotOutweighAnOpenTunnel(t *testing.T) {
	p := &peer{t: &Transport{looksMax: 100}}
	p.joined()
	if p.suspect(); p.life.silence != 0 { // its last link has closed
		t.Errorf("with an open stream, the peer counts as silent for %d polls", p.life.silence)
	}
	if p.lost(); p.life.silence != 100-looksPerPing {
		t.Errorf("with everything closed, the peer counts as silent for %d polls", p.life.silence)
	}
}

func TestStreamsWaitLongerForABusyPeer(t *testing.T) {
	for flags, want := range map[byte]int{0: route.SuspectTicks + 1, probeBusy: 2*route.SuspectTicks + 1} {
		nowhere := []string{"http://127.0.0.1:1"} // the transport is not started
		tr, err := New(Config{Self: 1, Peers: map[raftid.StoreID][]string{2: nowhere, 3: nowhere}})
		if err != nil {
			t.Fatal(err)
		}
		defer tr.Close()
		p, stream := tr.peer(2), &routedStream{move: make(chan struct{}, 1)}
		defer p.follow(stream)()
		if err := p.receiveProbe([]byte{flags | probeTwoWay}, p.takeResponse); err != nil {
			t.Fatal(err)
		}
		looks := 0
		for ; len(stream.move) == 0 && looks < 100; looks++ {
			tr.routes.probed(3, route.Outgoing, nil)
			tr.routes.tick(false)
			p.reroute()
		}
		if looks != want {
			t.Errorf("flags %b: the stream moves after %d looks, want %d", flags, looks, want)
		}
	}
}

func TestStarvedStoreTellsItsPeers(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	nodes := cluster(t, 2, nil, nil)
	starveNetwork(time.Now().Add(200 * time.Millisecond))
	eventually(t, "a probe that says so", func() bool { return (&peer{t: nodes[0].Transport}).probe(0).payload[0][0]&probeBusy != 0 })
}
