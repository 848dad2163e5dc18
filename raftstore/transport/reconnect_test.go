package transport

import (
	"context"
	"strings"
	"testing"
	"time"

	"braid/raftstore/raftid"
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
	time.Sleep(100 * time.Millisecond) // so that the links do not time out at a tick of endIfSilent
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
