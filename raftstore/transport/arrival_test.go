package transport

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"braid/internal/raftid"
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

const (
	narrowRate     = 64 << 10
	slowReplyBytes = 4 * narrowRate
	// unanswered is a method whose handler never replies.
	unanswered Method = 41
)

// narrowWay returns store 1, which reaches store 2 only through a proxy, and counts its messages of requests.
func narrowWay(t *testing.T, downAfter time.Duration, requests *atomic.Int64) (caller *node, way *transporttest.Proxy) {
	caller = cluster(t, 2, func(i int, c *Config) {
		c.DownAfter = downAfter
		if i > 0 {
			c.Peers = map[raftid.StoreID][]string{1: {"http://127.0.0.1:1"}}
			return
		}
		way = transporttest.NewProxy(t, strings.TrimPrefix(c.Peers[2][0], "http://"))
		way.Narrow(narrowRate)
		c.Peers = map[raftid.StoreID][]string{2: {"http://" + way.Addr()}}
		c.Metrics.Message = func(traffic Traffic) {
			if traffic == TrafficRequest {
				requests.Add(1)
			}
		}
	}, func(i int, tr *Transport) {
		echoCalls(i, tr)
		tr.HandleCall(unanswered, func(context.Context, raftid.StoreID, []byte, func([]byte, error)) {})
	})[0]
	awaitSmallReply(t, caller)
	return caller, way
}

func awaitSmallReply(t *testing.T, caller *node) {
	t.Helper()
	eventually(t, "a small reply", func() bool {
		_, err := caller.CallWithin(t.Context(), time.Second, 0, 2, 40, nil)
		return err == nil
	})
}

func TestSlowReply(t *testing.T) {
	var requests atomic.Int64
	caller, _ := narrowWay(t, 5*time.Second, &requests)
	_, err := caller.CallWithin(t.Context(), time.Millisecond, time.Hour, 2, unanswered, nil)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("a call without a reply: %v", err)
	}

	large := make(chan error, 1)
	go func() {
		_, err := caller.Call(t.Context(), 2, 40, make([]byte, slowReplyBytes))
		large <- err
	}()
	eventually(t, "the start of the reply", func() bool { return caller.Receiving(2) && caller.slowLinks.has(2) })
	sent, replies := requests.Load(), caller.peer(2).replies.Load()
	caller.peer(2).reopenStreams()
	eventually(t, "acknowledgements during the reply", func() bool { return requests.Load() > sent+1 })
	_, err = caller.CallWithin(t.Context(), time.Millisecond, 0, 2, 40, nil)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a call behind the reply, without grace: %v", err)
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

func TestSlowLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s slowLinks
		s.add(2)
		if !s.has(2) || s.has(3) {
			t.Error("exactly the slow link must be remembered")
		}
		time.Sleep(slowLinkMemory)
		if s.has(2) {
			t.Error("a slow link was not forgotten")
		}
	})
}

func TestCallsLeaveOneNarrowLink(t *testing.T) {
	caller := cluster(t, 2, func(_ int, c *Config) { c.PingInterval, c.DownAfter = time.Second, time.Minute }, echoCalls)[0]
	awaitSmallReply(t, caller)
	eventually(t, "a link", func() bool { return caller.routes.works(2, route.Direct) })
	p, failedRelay := caller.peer(2), route.Route{Via: 3}
	// move asks a connection on the relay to move, during a slow reply that ends only when the test says so.
	move := func() (reply *arrival, moved func() bool) {
		c, done := &connection{arrival: &arrival{}}, new(atomic.Bool)
		c.ctx, c.cancel = context.WithCancel(t.Context())
		c.route, c.move = failedRelay, make(chan struct{}, 1)
		c.arrival.grown.Store(true)
		c.arrival.looks.Store(1)
		signal(c.move)
		go func() {
			next := p.replace(c, methodCalls)
			if next != nil {
				next.close()
				done.Store(true)
			}
		}()
		return c.arrival, func() bool {
			signal(c.move) // as reroute does at each look
			return done.Load()
		}
	}

	caller.slowLinks.add(failedRelay.Via)
	_, moved := move()
	eventually(t, "a move during the reply", moved)

	caller.slowLinks.add(2)
	reply, moved := move()
	time.Sleep(200 * time.Millisecond) // a wrong move would take a few milliseconds
	if moved() {
		t.Fatal("the calls moved during the reply, although the other link was slow too")
	}
	reply.finished()
	eventually(t, "a move after the reply", moved)
}

// The proxy goes on acknowledging, so TCP never ends the dead connection.
func TestStreamThatDiesInASlowReplyIsReplaced(t *testing.T) {
	caller, way := narrowWay(t, time.Second, new(atomic.Int64))
	ctx, cancel := context.WithCancel(t.Context())
	var calls sync.WaitGroup
	calls.Go(func() {
		for ctx.Err() == nil {
			_, err := caller.Call(ctx, 2, 40, make([]byte, slowReplyBytes))
			if err != nil {
				time.Sleep(time.Millisecond) // a caller's backoff
			}
		}
	})
	defer calls.Wait()
	defer cancel()
	eventually(t, "the start of a reply", func() bool { return caller.Receiving(2) })
	way.Forget()
	way.Narrow(0)
	cancel()
	awaitSmallReply(t, caller)
}

func TestPaddingPauses(t *testing.T) {
	tr, err := New(Config{Self: 1, Peers: map[raftid.StoreID][]string{2: {"http://127.0.0.1:1"}}})
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	p := tr.peer(2)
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
