package transport

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"braid/internal/raftid"
	"braid/raftstore/transport/transporttest"
)

// A member is added before it listens, and its links come up one by one.
func TestNewPeerIsNoCauseForAWarning(t *testing.T) {
	const unreachable, detour = "peer is unreachable", "no direct connection to a peer; using another route"
	// Store 1 cannot dial store 2, which starts later. Then store 1 reaches it in reverse.
	begin := func(downAfter time.Duration) (first *node, logs *observer.ObservedLogs, startSecond func()) {
		var listeners [2]net.Listener
		for i := range listeners {
			var err error
			if listeners[i], err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
				t.Fatal(err)
			}
		}
		way := transporttest.NewProxy(t, listeners[1].Addr().String())
		way.RefuseNew()
		cfg := Config{
			Self: 1, ClusterID: 77, PingInterval: 50 * time.Millisecond, DownAfter: downAfter, BackoffMax: 50 * time.Millisecond,
			Peers: map[raftid.StoreID][]string{1: {"http://" + listeners[0].Addr().String()}, 2: {"http://user:secret@" + way.Addr()}},
		}
		second := cfg
		second.Self = 2
		core, logs := observer.New(zap.InfoLevel)
		cfg.Logger = zap.New(core)
		return start(t, cfg, listeners[0], func(*Transport) {}), logs, func() { start(t, second, listeners[1], func(*Transport) {}) }
	}
	await := func(logs *observer.ObservedLogs, message string) {
		eventually(t, message, func() bool { return logs.FilterMessage(message).Len() > 0 })
	}

	first, logs, startSecond := begin(time.Hour)
	eventually(t, "a failed attempt", func() bool { return logs.FilterFieldKey("error").Len() > 0 })
	startSecond()
	await(logs, "connected to a peer")
	first.stop()
	if warnings := logs.FilterLevelExact(zap.WarnLevel).All(); len(warnings) > 0 {
		t.Errorf("warnings about a new peer: %v", warnings)
	}

	_, logs, startSecond = begin(100 * time.Millisecond)
	await(logs, unreachable)
	if urls := fmt.Sprint(logs.FilterMessage(unreachable).All()[0].ContextMap()["urls"]); !strings.Contains(urls, "http://127.0.0.1:") {
		t.Errorf("the warning names the URLs %s", urls)
	}
	startSecond()
	await(logs, detour)
}
