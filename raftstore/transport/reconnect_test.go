package transport

import (
	"context"
	"strings"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/raftstore/transport/transporttest"
)

func echoCalls(_ int, tr *Transport) {
	tr.HandleCall(40, func(_ context.Context, _ raftid.StoreID, b []byte, reply func([]byte, error)) { reply(b, nil) })
}

// When all connections die silently, a new link makes the peer alive again. The other streams must be replaced too,
// or heartbeats would keep leaders that cannot replicate.
func TestStreamsReopenWithTheLink(t *testing.T) {
	var ways [2]*transporttest.Proxy
	nodes := cluster(t, 2, func(i int, c *Config) {
		c.DownAfter, c.BackoffMin = 400*time.Millisecond, time.Millisecond
		other := raftid.StoreID(2 - i)
		ways[i] = transporttest.NewProxy(t, strings.TrimPrefix(c.Peers[other][0], "http://"))
		c.Peers = map[raftid.StoreID][]string{other: {"http://" + ways[i].Addr()}}
	}, echoCalls)
	await := func(when string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), silentStreamMax/2)
		defer cancel()
		for i, n := range nodes {
			eventually(t, "a call "+when, func() bool {
				_, err := n.Call(ctx, raftid.StoreID(2-i), 40, nil)
				if ctx.Err() != nil {
					t.Fatalf("%s, store %d gets no response: %v", when, i+1, err)
				}
				return err == nil
			})
		}
	}
	await("at the start")
	eventually(t, "links", func() bool { return nodes[0].peer(2).direct.Load() && nodes[1].peer(1).direct.Load() })
	time.Sleep(100 * time.Millisecond) // so that the links do not time out at a tick of renewIfSilent
	ways[0].Forget()
	ways[1].Forget()
	await("after the connections died")
}

// A caller that does not return leaves no replies behind.
func TestAbandonedSequenceIsFreed(t *testing.T) {
	nodes := cluster(t, 2, func(_ int, c *Config) { c.DownAfter = 200 * time.Millisecond }, echoCalls)
	eventually(t, "a call", func() bool { _, err := nodes[0].Call(t.Context(), 2, 40, nil); return err == nil })
	nodes[0].stop()
	served := &nodes[1].peer(1).served
	eventually(t, "that the sequence is freed", func() bool {
		served.mu.Lock()
		defer served.mu.Unlock()
		return served.server == nil
	})
}

// After a pause, new connections may fail where the old ones work, as when a certificate has expired.
func TestSilentConnectionsStayUntilTheyAreReplaced(t *testing.T) {
	var ways [2]*transporttest.Proxy
	nodes := cluster(t, 2, func(i int, c *Config) {
		c.DownAfter = 200 * time.Millisecond
		other := raftid.StoreID(2 - i)
		ways[i] = transporttest.NewProxy(t, strings.TrimPrefix(c.Peers[other][0], "http://"))
		c.Peers = map[raftid.StoreID][]string{other: {"http://" + ways[i].Addr()}}
	}, echoCalls)
	served := func() bool {
		for i, n := range nodes {
			other := raftid.StoreID(2 - i)
			if _, err := n.Call(t.Context(), other, 40, nil); err != nil || !n.Direct(other) || !n.Send(other, KindRaft, nil) {
				return false
			}
		}
		return true
	}
	eventually(t, "service", served)
	var releases []func()
	for _, way := range ways {
		way.RefuseNew()
		releases = append(releases, way.Hold())
	}
	// Each store tries to replace its link, its stream of frames and its stream of calls.
	eventually(t, "many attempts to reconnect", func() bool { return ways[0].Refused() > 30 && ways[1].Refused() > 30 })
	for _, release := range releases {
		release()
	}
	eventually(t, "service after the pause", served)
}

// A store whose large packets are lost can commit nothing, so it must count as down although small messages pass.
func TestPathThatLosesLargeMessagesIsDown(t *testing.T) {
	var ways [2]*transporttest.Proxy
	nodes := cluster(t, 2, func(i int, c *Config) {
		c.DownAfter = 200 * time.Millisecond
		other := raftid.StoreID(2 - i)
		ways[i] = transporttest.NewProxy(t, strings.TrimPrefix(c.Peers[other][0], "http://"))
		c.Peers = map[raftid.StoreID][]string{other: {"http://" + ways[i].Addr()}}
	}, echoCalls)
	both := func(alive bool) func() bool {
		return func() bool { return nodes[0].Alive(2) == alive && nodes[1].Alive(1) == alive }
	}
	eventually(t, "responses", func() bool { return nodes[0].peer(2).hasResponded() && nodes[1].peer(1).hasResponded() })
	for _, way := range ways {
		way.StallAbove(1400)
		way.Unblock() // as TCP ends the connections that are stuck
	}
	eventually(t, "that both are down", both(false))
	for dialed := nodes[0].peer(2).padding.dialed.Load(); nodes[0].peer(2).padding.dialed.Load() < dialed+10; {
		if nodes[0].Direct(2) && nodes[0].ConnectedFor(2) > 2*nodes[0].cfg.DownAfter {
			t.Fatal("new connections revived the peer")
		}
		<-time.After(time.Millisecond)
	}
	for _, way := range ways {
		way.StallAbove(0)
	}
	eventually(t, "that both are alive again", both(true))
}

// The watchdog asks again and again while a stream is silent, and a handshake may take longer than that.
func TestReopeningSparesTheSuccessor(t *testing.T) {
	tr, err := New(Config{Self: 1, Peers: map[raftid.StoreID][]string{2: {"http://127.0.0.1:1"}}})
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	cancel := func() { t.Error("a stream was ended before its successor was open") }
	open, opening := &routedStream{cancel: cancel, move: make(chan struct{}, 1)}, &routedStream{cancel: cancel}
	p := tr.peer(2)
	defer p.follow(open)()
	defer p.follow(opening)()
	p.reopenStreams()
	if len(open.move) == 0 || !open.silent.Load() {
		t.Error("the open stream is not being replaced")
	}
}
