package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.uber.org/zap/zaptest/observer"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// peerName stands for a member's DNS name: each new connection goes to the node that it points to at that time.
type peerName struct {
	target atomic.Pointer[testNode]
	dials  atomic.Int64
}

func (p *peerName) forward(client net.Conn) {
	defer client.Close()
	server, err := net.Dial("tcp", p.target.Load().cfg.ListenPeerURLs[0].Host)
	if err != nil {
		return
	}
	p.dials.Add(1)
	var back sync.WaitGroup
	back.Go(func() {
		_, _ = io.Copy(client, server) // either side may hang up
		client.Close()
	})
	_, _ = io.Copy(server, client)
	server.Close()
	back.Wait()
}

// newNamedCluster describes a cluster whose members reach each other by names.
func newNamedCluster(t *testing.T, size int) (*testCluster, []*peerName) {
	var forwarding sync.WaitGroup
	t.Cleanup(forwarding.Wait) // after the nodes have stopped
	c := newCluster(t, size)
	c.tune.refusedFor = 50 * time.Millisecond
	var names []*peerName
	for _, n := range c.nodes {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		c.noError(err)
		t.Cleanup(func() { listener.Close() })
		name := &peerName{}
		name.target.Store(n)
		names = append(names, name)
		forwarding.Go(func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				forwarding.Go(func() { name.forward(conn) })
			}
		})
		n.cfg.InitialAdvertisePeerURLs = []url.URL{{Scheme: "http", Host: listener.Addr().String()}}
		n.cfg.InitialCluster[n.cfg.Name] = n.cfg.InitialAdvertisePeerURLs
	}
	return c, names
}

// launch starts nodes in the background. waiting fails the test if a start has ended, and started if one fails.
func (c *testCluster) launch(nodes ...*testNode) (waiting, started func()) {
	ctx, cancel := context.WithCancel(within(c.t))
	results := make(chan error, len(nodes))
	var starts sync.WaitGroup
	c.t.Cleanup(func() {
		cancel()
		starts.Wait()
	})
	for _, n := range nodes {
		starts.Go(func() { results <- n.tryStart(ctx) })
	}
	waiting = func() {
		if len(results) > 0 {
			c.t.Fatalf("a start ended with: %v", <-results)
		}
	}
	started = func() {
		for range nodes {
			c.noError(<-results)
		}
	}
	return waiting, started
}

// awaitDials waits for further connections through a name.
func (c *testCluster) awaitDials(name *peerName, count int64, check func()) {
	count += name.dials.Load()
	c.eventually("the name is dialed again and again", func() bool {
		check()
		return name.dials.Load() >= count
	})
}

// dialsPerPeer is eight attempts for each of three streams, which takes many times refusedFor.
const dialsPerPeer = 8 * 3

func (n *testNode) awaitLogged(text string, check func()) {
	n.eventually("the log says "+text, func() bool {
		check()
		return slices.ContainsFunc(n.logs.All(), func(e observer.LoggedEntry) bool {
			return strings.Contains(e.Message+fmt.Sprint(e.ContextMap()), text)
		})
	})
}

// A restarting node looks at its peers' refusals only before it logs this.
const registrationFailed = "failed to register this member"

func TestMembersOutlastSwappedNames(t *testing.T) {
	skipIfShort(t)
	t.Parallel() // it mostly waits
	for name, restart := range map[string]bool{"first start": false, "restart": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, names := newNamedCluster(t, 3)
			if restart {
				c.start(c.nodes...)
				c.nodes[0].put("a", "0")
				c.stop(c.nodes...)
			}
			for i, name := range names {
				name.target.Store(c.nodes[(i+1)%3])
				c.nodes[i].logs.TakeAll()
			}
			waiting, started := c.launch(c.nodes...)
			c.awaitDials(names[0], 2*dialsPerPeer, waiting)
			for _, n := range c.nodes {
				n.awaitLogged("store ID mismatch", waiting)
				if restart {
					n.awaitLogged(registrationFailed, waiting)
				}
			}
			for i, name := range names {
				name.target.Store(c.nodes[i])
			}
			started()
			c.nodes[0].put("a", "1")
			if got := c.nodes[2].get("a"); got != "1" {
				t.Errorf("a is %q", got)
			}
		})
	}
}

func TestMembersOutlastNamesOfAnotherCluster(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, test := range []struct {
		name    string
		size    int
		restart bool
		dials   int64
	}{
		{"restart", 3, true, dialsPerPeer},
		{"first start", 3, false, dialsPerPeer},
		{"first start of two", 2, false, 3},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			other := newCluster(t, 1)
			c, names := newNamedCluster(t, test.size)
			other.start(other.nodes...)
			if test.restart {
				c.start(c.nodes...)
				c.nodes[0].put("a", "0")
				c.stop(c.nodes...)
				c.nodes[0].logs.TakeAll()
			}
			for _, name := range names[1:] {
				name.target.Store(other.nodes[0])
			}
			waiting, started := c.launch(c.nodes[0])
			c.awaitDials(names[1], test.dials, waiting)
			c.nodes[0].awaitLogged("cluster ID mismatch", waiting)
			if test.restart {
				c.nodes[0].awaitLogged(registrationFailed, waiting)
			}
			for i, name := range names {
				name.target.Store(c.nodes[i])
			}
			c.start(c.nodes[1:]...)
			started()
			c.nodes[0].put("a", "1")
			if got := other.nodes[0].all(); got != "1:" {
				t.Errorf("the other cluster has %s", got)
			}
		})
	}
}

// Peers that refused once, and whose names then led nowhere, may have changed their minds.
func TestOnlyRepeatedRefusalsEndAStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := &pdpb.Cluster{}
		for id := range raftid.StoreID(3) {
			table.Members = append(table.Members, pdpb.Member{Store: pdpb.Store{ID: id}, State: pdpb.MemberVoter})
		}
		var r refusals
		for _, giveUp := range []bool{false, true} {
			r.note(1, errors.New("not a member"))
			r.note(2, errors.New("not a member"))
			time.Sleep(time.Minute)
			if err := r.hopeless(table, time.Second); (err != nil) != giveUp {
				t.Errorf("got %v, want an error: %t", err, giveUp)
			}
		}
	})
}

// The name has an empty label, so the resolver refuses it without asking a server.
func TestFirstStartWaitsForANameToResolve(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	absent := types.URLs{{Scheme: "http", Host: "absent..invalid:2380"}}
	c := newCluster(t, 2)
	founder, joiner := c.nodes[0], c.nodes[1]
	founder.listOnlyItself()
	check := func(n *testNode) {
		if err := Validate(n.cfg); err != nil {
			t.Errorf("the flags of %s are refused: %v", n.cfg.Name, err)
		}
		ctx, cancel := context.WithCancel(within(t))
		defer cancel()
		ended := make(chan error, 1)
		go func() { ended <- n.tryStart(ctx) }()
		c.eventually("the name is looked up again", func() bool {
			return len(ended) > 0 || n.logs.FilterMessageSnippet("failed to resolve").Len() > 1
		})
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the start of %s ended with: %v", n.cfg.Name, err)
		}
	}
	advertised := founder.cfg.InitialAdvertisePeerURLs
	founder.cfg.InitialAdvertisePeerURLs = absent
	check(founder)
	founder.cfg.InitialAdvertisePeerURLs = advertised
	c.start(founder)
	founder.addVoter(7, joiner)
	joiner.cfg.InitialCluster[joiner.cfg.Name] = absent
	check(joiner)
}
