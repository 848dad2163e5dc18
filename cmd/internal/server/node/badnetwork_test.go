package node

import (
	"fmt"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/raftstore/transport/transporttest"
)

// proxyPeers puts a proxy before each node's peer port.
func proxyPeers(t *testing.T, proxies *[]*transporttest.Proxy) func(*config.Config) {
	return func(cfg *config.Config) {
		p := transporttest.NewProxy(t, cfg.ListenPeerURLs[0].Host)
		*proxies = append(*proxies, p)
		cfg.InitialAdvertisePeerURLs = []url.URL{{Scheme: "http", Host: p.Addr()}}
		cfg.InitialCluster[cfg.Name] = types.URLs(cfg.InitialAdvertisePeerURLs) // all configurations share this map
	}
}

// terms returns the highest term of each group.
func (c *testCluster) terms() map[uint64]uint64 {
	terms := map[uint64]uint64{}
	for _, n := range c.nodes {
		for _, st := range n.n.raft.Statuses() {
			terms[uint64(st.ID)] = max(terms[uint64(st.ID)], st.Term)
		}
	}
	return terms
}

// putEverywhere writes to the regions of splitAt("h", "p") through each running node at once.
func (c *testCluster) putEverywhere(value string) {
	c.t.Helper()
	var wg sync.WaitGroup
	for _, n := range c.nodes {
		for _, key := range []string{"a", "k", "z"} {
			if n.n != nil {
				wg.Go(func() {
					if _, err := n.kv.Put(within(c.t), &pb.PutRequest{Key: []byte(key), Value: []byte(value)}); err != nil {
						c.t.Errorf("put of %s=%s through n%d: %v", key, value, n.i, err)
					}
				})
			}
		}
	}
	wg.Wait()
}

// A node that no peer can dial keeps serving and leading, as in etcd, over the connections that it opens.
func TestNodeThatCannotBeDialed(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	var proxies []*transporttest.Proxy
	c := newCluster(t, 3, splitAt("h", "p"), slowElections, proxyPeers(t, &proxies))
	c.start(c.nodes...)
	leader := c.awaitLeadersTogether()
	c.putEverywhere("before")
	before := fmt.Sprint(c.terms())
	proxies[leader.i].Block()
	for i := 0; i < 20 && !t.Failed(); i++ {
		c.putEverywhere(fmt.Sprint(i))
	}
	if after := fmt.Sprint(c.terms()); after != before {
		t.Errorf("terms went from %s to %s", before, after)
	}
}

// A leader whose traffic is held for less than the election timeout stays the leader, and no request fails.
func TestHeldLeaderStaysLeader(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	var proxies []*transporttest.Proxy
	c := newCluster(t, 3, splitAt("h", "p"), proxyPeers(t, &proxies), func(cfg *config.Config) { cfg.ElectionMs, cfg.HeartbeatMs = 10000, 500 })
	c.start(c.nodes...)
	c.awaitLeadersTogether()
	c.putEverywhere("before")
	before := fmt.Sprint(c.terms())
	for _, p := range proxies {
		time.AfterFunc(4*time.Second, p.Hold())
	}
	c.putEverywhere("held")
	c.putEverywhere("after")
	if after := fmt.Sprint(c.terms()); after != before {
		t.Errorf("terms went from %s to %s", before, after)
	}
}

// Members move to https one at a time. Those that still lack certificates cannot dial the others.
func TestPeerURLsMoveToTLS(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, splitAt("h", "p"))
	c.start(c.nodes...)
	c.putEverywhere("plain")
	for _, n := range c.nodes {
		secure := slices.Clone(n.cfg.ListenPeerURLs)
		secure[0].Scheme = "https"
		update := &pb.MemberUpdateRequest{ID: uint64(n.n.self), PeerURLs: []string{secure[0].String()}}
		if _, err := pb.NewClusterClient(n.conn).MemberUpdate(within(t), update); err != nil {
			t.Fatal(err)
		}
		c.stop(n)
		n.cfg.ListenPeerURLs, n.cfg.InitialAdvertisePeerURLs, n.cfg.PeerAutoTLS = secure, secure, true
		if err := n.cfg.Prepare(zap.NewNop()); err != nil {
			t.Fatal(err)
		}
		c.start(n)
		c.putEverywhere(fmt.Sprint("moved n", n.i))
		if n.i == 0 {
			c.restart(c.nodes[2]) // it starts with a URL that it cannot use
			c.putEverywhere("restarted")
		}
	}
}
