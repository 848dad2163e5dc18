package transport

import (
	"context"
	"io"
	"sync/atomic"
	"testing"

	"braid/internal/raftid"
	"braid/raftstore/route"
)

// counts holds what some transports have reported to Metrics.
type counts struct {
	messages [TrafficKinds]atomic.Int64
	dials    [StreamKinds]atomic.Int64
}

// attach must be called before Start.
func (c *counts) attach(tr *Transport) {
	tr.cfg.Metrics.Message = func(kind Traffic) { c.messages[kind].Add(1) }
	tr.cfg.Metrics.Dialed = func(s Stream) { c.dials[s].Add(1) }
}

func TestEveryKindOfMessageAndConnectionIsCounted(t *testing.T) {
	var c counts
	nodes, ways := proxied(t, 3, func(i int, tr *Transport) {
		c.attach(tr)
		echoCalls(i, tr)
		tr.HandleSnapshot(func(_ context.Context, _ raftid.StoreID, _ raftid.GroupID, _ []byte, r io.Reader) error {
			_, err := io.Copy(io.Discard, r)
			return err
		})
	})
	a := nodes[0]
	eventually(t, "a link", func() bool { return a.routes.works(2, route.Direct) })
	eventually(t, "a call", func() bool { _, err := a.Call(t.Context(), 2, 40, nil); return err == nil })
	eventually(t, "a frame", func() bool { return a.SendRaft(2, false, []byte("x")) })
	err := a.SendSnapshot(t.Context(), 2, 1, nil, func(w io.Writer) error { _, err := w.Write([]byte("x")); return err })
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "a heartbeat", func() bool { return a.SendHeartbeats(2, []byte("x")) && c.messages[TrafficHeartbeats].Load() > 0 })
	ways[0][1].Block()
	ways[1][0].Block()
	for kind := range Traffic(TrafficKinds) {
		eventually(t, "a message of kind "+kind.String(), func() bool { return c.messages[kind].Load() > 0 })
	}
	for s := range Stream(StreamKinds) {
		eventually(t, "a dial for "+s.String(), func() bool { return c.dials[s].Load() > 0 })
	}
}
