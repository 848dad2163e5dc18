package transport

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"braid/raftstore/raftid"
	"braid/raftstore/route"
	"braid/raftstore/transport/transporttest"
)

func TestArrival(t *testing.T) {
	// Each letter is a look, and says what came before it: a packet, a whole message, a message and the start of the
	// next, a ping of gRPC, or nothing. The arrival is then under way, only recent, or neither. DownAfter is two looks.
	for name, c := range map[string]struct{ before, want string }{
		"slow message":       {"pppm..", ".uurr."},
		"message stalls":     {"pp.......", ".uuuuuu.."},
		"next one is slow":   {"ppnpp", ".uruu"},
		"fast messages":      {"nnnnm", "....."},
		"cut in the middle":  {"p....", "....."},
		"idle for very long": {strings.Repeat("g", 200), strings.Repeat(".", 200)},
	} {
		var a arrival
		got := ""
		for _, event := range c.before {
			if event == 'm' || event == 'n' {
				a.finished()
			}
			a.bytes.Add(map[rune]uint64{'p': 1448, 'n': 1448, 'g': 17}[event])
			a.look(2)
			switch {
			case a.underWay():
				got += "u"
			case a.recent():
				got += "r"
			default:
				got += "."
			}
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestSlowReply(t *testing.T) {
	const rate, replyBytes, ignored = 64 << 10, 256 << 10, Method(41)
	var way *transporttest.Proxy
	var requests atomic.Int64
	nodes := cluster(t, 2, func(i int, c *Config) {
		if i > 0 {
			c.Peers = map[raftid.StoreID][]string{1: {"http://127.0.0.1:1"}} // so that there is no other route
			return
		}
		way = transporttest.NewProxy(t, strings.TrimPrefix(c.Peers[2][0], "http://"))
		c.Peers = map[raftid.StoreID][]string{2: {"http://" + way.Addr()}}
		c.Metrics.Message = func(traffic Traffic) {
			if traffic == TrafficRequest {
				requests.Add(1)
			}
		}
	}, func(i int, tr *Transport) {
		echoCalls(i, tr)
		tr.HandleCall(ignored, func(context.Context, raftid.StoreID, []byte, func([]byte, error)) {})
	})
	caller := nodes[0]
	eventually(t, "a small reply", func() bool {
		_, err := caller.Call(t.Context(), 2, 40, nil)
		return err == nil
	})
	_, err := caller.CallWithin(t.Context(), time.Millisecond, time.Hour, 2, ignored, nil)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("a call without a reply: %v", err)
	}

	way.Narrow(rate)
	large := make(chan error, 1)
	go func() {
		_, err := caller.Call(t.Context(), 2, 40, make([]byte, replyBytes))
		large <- err
	}()
	eventually(t, "the start of the reply", func() bool { return caller.Receiving(2) })
	sent, replies := requests.Load(), caller.peer(2).replies.Load()
	eventually(t, "acknowledgements during the reply", func() bool { return requests.Load() > sent+1 })
	caller.peer(2).reopenStreams()
	_, err = caller.CallWithin(t.Context(), time.Millisecond, 0, 2, ignored, nil)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a call without grace: %v", err)
	}
	_, err = caller.CallWithin(t.Context(), time.Millisecond, time.Minute, 2, 40, nil)
	if err != nil {
		t.Errorf("a call behind the reply: %v", err)
	}
	if err := <-large; err != nil {
		t.Fatal(err)
	}
	if caller.peer(2).replies.Load() != replies {
		t.Error("the stream was replaced during the reply")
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
		for _, ended := range []bool{false, true} {
			p := unstartedPeer(t)
			for range route.SuspectTicks {
				p.t.routes.probed(3, route.Outgoing, nil)
				p.t.routes.tick(false)
			}
			frames, calls := &routedStream{move: make(chan struct{}, 1)}, &routedStream{move: make(chan struct{}, 1), arrival: &arrival{}}
			for range 2 {
				calls.arrival.bytes.Add(growthBytesMin)
				calls.arrival.look(2)
			}
			if ended {
				calls.arrival.finished()
			}
			defer p.follow(frames)()
			defer p.follow(calls)()
			disturb(p)
			if framesMove, callsMove := len(frames.move) > 0, len(calls.move) > 0; !framesMove || callsMove != ended {
				t.Errorf("%s, the reply has ended: %v; frames move: %v, calls move: %v", name, ended, framesMove, callsMove)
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
