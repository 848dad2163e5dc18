package transport

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"braid/raftstore/raftid"
	"braid/raftstore/route"
	"braid/raftstore/transport/transporttest"
)

func TestArrival(t *testing.T) {
	// Each letter is a look, and says what came before it: a packet, a whole message, a message and the start of the
	// next, a ping of gRPC, or nothing. DownAfter is two looks.
	for name, c := range map[string]struct{ before, active string }{
		"slow message":       {"pppm..", ".aaaa."},
		"message stalls":     {"pp.......", ".aaaaaa.."},
		"next one is slow":   {"ppnpp", ".aaaa"},
		"fast messages":      {"nnnnm", "....."},
		"cut in the middle":  {"p....", "....."},
		"idle for very long": {strings.Repeat("g", 200), strings.Repeat(".", 200)},
	} {
		var a arrival
		var got strings.Builder
		for _, event := range c.before {
			if event == 'm' || event == 'n' {
				a.finished()
			}
			a.bytes.Add(map[rune]uint64{'p': 1448, 'n': 1448, 'g': 17}[event])
			a.look(2)
			got.WriteByte(map[bool]byte{false: '.', true: 'a'}[a.active()])
		}
		if got.String() != c.active {
			t.Errorf("%s: active at %s, want %s", name, &got, c.active)
		}
	}
}

// The reply takes longer than the server waits for the response to a ping.
func TestSlowReplyArrives(t *testing.T) {
	const rate, replyBytes = 64 << 10, 256 << 10
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	l1, l2 := listen(), listen()
	way := transporttest.NewProxy(t, l2.Addr().String())
	way.Narrow(rate)
	peers := map[raftid.StoreID][]string{1: {"http://" + l1.Addr().String()}, 2: {"http://" + way.Addr()}}
	cfg := Config{Self: 1, Peers: peers, PingInterval: 250 * time.Millisecond, DownAfter: 5 * time.Second}
	caller := start(t, cfg, l1, func(*Transport) {})
	cfg.Self = 2
	start(t, cfg, l2, func(tr *Transport) { echoCalls(1, tr) }, grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Second, Timeout: time.Second}))
	eventually(t, "a small reply", func() bool {
		_, err := caller.Call(t.Context(), 2, 40, nil)
		return err == nil
	})
	if caller.Receiving(2) {
		t.Error("a small reply counts as a slow one")
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var ended atomic.Bool
	var reply []byte
	var err error
	go func() {
		reply, err = caller.Call(ctx, 2, 40, make([]byte, replyBytes))
		ended.Store(true)
	}()
	eventually(t, "the start of the reply", func() bool { return caller.Receiving(2) })
	eventually(t, "its end", ended.Load)
	if err != nil || len(reply) != replyBytes {
		t.Fatalf("a reply of %d bytes: %v", len(reply), err)
	}
}

// unstartedPeer returns store 2 as store 1 sees it. Store 3 can relay.
func unstartedPeer(t *testing.T) *peer {
	url := []string{"http://127.0.0.1:1"}
	tr, err := New(Config{Self: 1, Peers: map[raftid.StoreID][]string{2: url, 3: url}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(tr.Close)
	return tr.peer(2)
}

func TestCallsStayWhileAReplyArrives(t *testing.T) {
	for name, disturb := range map[string]func(*peer){
		"better route": func(p *peer) { p.reroute() },
		"silent pings": (*peer).reopenStreams,
	} {
		for _, arriving := range []bool{false, true} {
			p := unstartedPeer(t)
			for range route.SuspectTicks {
				p.t.routes.probed(3, route.Outgoing, nil)
				p.t.routes.tick(false)
			}
			if arriving {
				p.arrival.looks.Store(1)
			}
			frames, calls := &routedStream{move: make(chan struct{}, 1)}, &routedStream{move: make(chan struct{}, 1), calls: true}
			defer p.follow(frames)()
			defer p.follow(calls)()
			disturb(p)
			if framesMove, callsMove := len(frames.move) > 0, len(calls.move) > 0; !framesMove || callsMove == arriving {
				t.Errorf("%s, a reply arrives: %v; frames move: %v, calls move: %v", name, arriving, framesMove, callsMove)
			}
		}
	}
}

func TestPaddingPauses(t *testing.T) {
	p := unstartedPeer(t)
	p.reached()
	synctest.Test(t, func(t *testing.T) {
		old := &padder{peer: p}
		expect := func(d *padder, want bool, when string) {
			t.Helper()
			if _, due := d.take(); due != want {
				t.Errorf("%s, padding is due: %v", when, due)
			}
		}
		p.padding.dialed.Add(1)
		expect(old, true, "after a new connection")
		p.padding.dialed.Add(1)
		expect(old, false, "right after another one")
		expect(&padder{peer: p}, true, "on that connection itself")
		time.Sleep(p.t.cfg.stuckTimeout())
		expect(old, true, "after the pause")
		time.Sleep(p.t.cfg.stuckTimeout())
		expect(old, false, "without a cause")
	})
}
