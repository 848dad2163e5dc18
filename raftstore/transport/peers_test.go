package transport

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"braid/internal/raftid"
)

func serveEcho(_ int, tr *Transport) {
	tr.HandleCall(1, func(_ context.Context, _ raftid.StoreID, b []byte, reply func([]byte, error)) { reply(b, nil) })
}

func (n *node) reaches(to raftid.StoreID) bool {
	_, err := n.Call(context.Background(), to, 1, nil)
	return err == nil
}

func connected(a, b *node) func() bool {
	return func() bool { return a.reaches(b.cfg.Self) && b.reaches(a.cfg.Self) }
}

func separated(a, b *node) func() bool {
	return func() bool { return !a.reaches(b.cfg.Self) && !b.reaches(a.cfg.Self) }
}

func TestSetPeers(t *testing.T) {
	nodes := cluster(t, 2, func(i int, c *Config) {
		if i == 0 {
			c.Peers = nil
		}
	}, serveEcho)
	a, b := nodes[0], nodes[1]
	if err := a.SetPeers(map[raftid.StoreID][]string{2: b.cfg.Peers[2], 3: {"ftp://127.0.0.1"}}); err == nil {
		t.Error("an unusable URL was not reported")
	}
	eventually(t, "a connection to the added peer", connected(a, b))
	if a.ConnectedFor(2) == 0 || a.ConnectedFor(3) != 0 {
		t.Errorf("connected for %v and %v", a.ConnectedFor(2), a.ConnectedFor(3))
	}

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if err := a.SetPeers(map[raftid.StoreID][]string{2: {"http://" + l.Addr().String()}}); err != nil {
		t.Fatal(err)
	}
	if !a.reaches(2) {
		t.Error("the new URL ended a working stream")
	}
	b.stop()
	b = start(t, b.cfg, l, func(tr *Transport) { serveEcho(1, tr) })
	eventually(t, "a connection to the new URL", connected(a, b))

	if err := a.SetPeers(nil); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the end of the removed peer's streams", separated(a, b))
}

func TestRecheckDisconnectsWipedPeer(t *testing.T) {
	var known atomic.Bool
	nodes := cluster(t, 2, func(i int, c *Config) {
		c.Fresh = func() bool { return i == 1 }
		c.Admit = func(raftid.StoreID) error {
			if known.Load() {
				return errors.New("wiped")
			}
			return nil
		}
	}, serveEcho)
	eventually(t, "a connection", connected(nodes[0], nodes[1]))
	known.Store(true)
	nodes[0].Recheck(2)
	eventually(t, "the end of the streams", separated(nodes[0], nodes[1]))
}

func TestRecheckOvertakenByOwnRegistration(t *testing.T) {
	var registering, registered atomic.Bool
	nodes := cluster(t, 2, func(i int, c *Config) {
		c.Fresh = func() bool { return i == 0 && !registered.Load() }
		c.Admit = func(raftid.StoreID) error {
			if !registering.Load() {
				return nil
			}
			registered.Store(true)
			return errors.New("wiped")
		}
	}, serveEcho)
	eventually(t, "a connection", connected(nodes[0], nodes[1]))
	p := nodes[0].peer(2)
	session := p.session()
	registering.Store(true)
	if p.recheck(); session.Err() != nil {
		t.Error("a healthy peer was disconnected")
	}
}

// echoGate accepts every peer that introduces itself.
type echoGate struct{}

func (echoGate) Respond(_ context.Context, b []byte) ([]byte, error) { return b, nil }

func (echoGate) Introduce(_ raftid.StoreID, send func([]byte) ([]byte, error)) error {
	_, err := send([]byte("hello"))
	return err
}

func TestPeerWithoutIntroductionsIsRefused(t *testing.T) {
	var refused atomic.Bool
	nodes := cluster(t, 3, func(i int, c *Config) {
		if i < 2 {
			c.Gatekeeper = echoGate{}
			return
		}
		c.Refused = func(_ raftid.StoreID, reason error) {
			refused.Store(reason != nil && strings.Contains(reason.Error(), ErrOldRelease.Error()))
		}
	}, serveEcho)
	eventually(t, "a connection to the current peer", connected(nodes[0], nodes[1]))
	eventually(t, "the refusal of the old peer", refused.Load)
	if nodes[0].Alive(3) {
		t.Error("the old peer counts as alive")
	}
}
