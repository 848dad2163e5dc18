// Package recovery tests braid recover --lost on real processes.
package recovery

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// timeout bounds every wait. It detects hangs and does not measure speed.
const timeout = 90 * time.Second

var bounds = tc.Bounds{Timeout: timeout, Interval: 250 * time.Millisecond, Command: timeout}

// part is the key range of one of a cluster's first regions. Parts divide the first byte evenly, so that each holds
// lease records too.
type part struct{ tc.Span }

func (p part) key(name string) string { return p.Start + "/" + name }

var allKeys = part{tc.AllKeys}

// leaseID returns the nth id whose record lies in the part. It repeats regionpb.LeasePlace, which is a stored format.
func (p part) leaseID(n int) clientv3.LeaseID {
	for id := uint64(1); ; id++ {
		x := id + 0x9e3779b97f4a7c15
		x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
		x = (x ^ x>>27) * 0x94d049bb133111eb
		if p.Contains(string(binary.BigEndian.AppendUint64(nil, x^x>>31))) {
			if n--; n < 0 {
				return clientv3.LeaseID(id)
			}
		}
	}
}

type cluster struct {
	*tc.Cluster
	// ring has the nodes in the order of the first placement: part i is on ring[i] and the next two, and PD on the
	// first five.
	ring  []*proc.Node
	parts []part
}

// startCluster returns a cluster with three replicas and a paused scheduler.
func startCluster(t *testing.T, nodes, regions int) *cluster {
	t.Helper()
	c := &cluster{parts: []part{allKeys}}
	var splitKeys []string
	for i := 1; i < regions; i++ {
		start := string([]byte{byte(i * 256 / regions)})
		c.parts[i-1].End = start
		c.parts = append(c.parts, part{tc.Span{Start: start, End: allKeys.End}})
		splitKeys = append(splitKeys, fmt.Sprintf("0x%x", start))
	}
	c.Cluster = tc.New(t, bounds, tc.Braid(t), nodes, "--region-replicas=3", "--region-split-keys="+strings.Join(splitKeys, ","),
		"--region-split-bytes=0", "--memory-budget-bytes=536870912").StartAll()
	c.ring, c.Config.DialTimeout = c.Nodes, timeout
	c.Admin("scheduler", "pause")
	bounds.Eventually(t, "cluster version 5", func(context.Context) error {
		if v := c.Stores().ClusterVersion; v < 5 {
			return fmt.Errorf("version %d", v)
		}
		return nil
	})
	c.orderRing()
	return c
}

// orderRing also checks the placement that the tests rely on.
func (c *cluster) orderRing() {
	stores, regions := c.Stores().Stores, c.Regions()
	ring := make([]*proc.Node, len(c.ring))
	ids := make([]uint64, len(c.ring))
	for i := range ring {
		s := stores[slices.IndexFunc(stores, func(s tc.Store) bool { return s.ID == regions[i].Peers[0].Store })]
		ring[i], ids[i] = c.ring[slices.IndexFunc(c.ring, func(n *proc.Node) bool { return n.Name == s.Name })], s.ID
		if (s.PDRole == "voter" || s.PDRole == "leader") != (i < 5) {
			c.T.Fatalf("store %d of the ring has the role %q in PD", i, s.PDRole)
		}
	}
	for i, r := range regions {
		for j, p := range r.Peers {
			if p.Store != ids[(i+j)%len(ids)] {
				c.T.Fatalf("the regions are not placed round robin: %+v", regions)
			}
		}
	}
	c.ring, c.Nodes = ring, ring
}

// holders returns the nodes that had a replica of part i at first.
func (c *cluster) holders(i int) []*proc.Node {
	n := len(c.ring)
	return []*proc.Node{c.ring[i%n], c.ring[(i+1)%n], c.ring[(i+2)%n]}
}

func (c *cluster) put(key, value string, opts ...clientv3.OpOption) (rev int64) {
	c.T.Helper()
	resp, err := c.KV().Put(bounds.Context(c.T), key, value, opts...)
	if err != nil {
		c.T.Fatalf("putting %q: %v", key, err)
	}
	return resp.Header.Revision
}

// values returns the keys and values of a range.
func (c *cluster) values(p part) map[string]string {
	c.T.Helper()
	resp, err := c.KV().Get(bounds.Context(c.T), p.Start, clientv3.WithRange(p.End))
	tc.Must(c.T, err)
	values := map[string]string{}
	for _, kv := range resp.Kvs {
		values[string(kv.Key)] = string(kv.Value)
	}
	return values
}

func (c *cluster) grant(id clientv3.LeaseID, ttl int64) clientv3.LeaseID {
	c.T.Helper()
	_, err := clientv3.RetryLeaseClient(c.KV()).LeaseGrant(bounds.Context(c.T), &etcdserverpb.LeaseGrantRequest{ID: int64(id), TTL: ttl})
	tc.Must(c.T, err)
	return id
}

// awaitApplied waits until a node's own replica has a key.
func (c *cluster) awaitApplied(n *proc.Node, key string) {
	c.T.Helper()
	bounds.Eventually(c.T, fmt.Sprintf("%q on %s", key, n.Name), func(context.Context) error {
		resp, err := c.Client(n).Get(bounds.Context(c.T), key, clientv3.WithSerializable())
		if err == nil && resp.Count == 0 {
			err = errors.New("not found")
		}
		return err
	})
}

// awaitLog waits for a message in the log of any running node. It polls fast, so that a fault can follow at once.
func (c *cluster) awaitLog(message string) {
	c.T.Helper()
	err := proc.Poll(bounds.Context(c.T), 5*time.Millisecond, func() (bool, error) {
		for _, n := range c.Running() {
			if log, err := os.ReadFile(n.LogPath()); err != nil || bytes.Contains(log, []byte(message)) {
				return true, err
			}
		}
		return false, nil
	})
	if err != nil {
		c.T.Fatalf("waiting for the log message %q: %v", message, err)
	}
}

// unchangedBy checks that commands leave the members, the regions, the revision and the history as they were. The
// first part must have a quorum.
func (c *cluster) unchangedBy(commands func()) {
	c.T.Helper()
	state := func() string {
		var resp *clientv3.GetResponse
		bounds.Eventually(c.T, "reading the first revision", func(context.Context) (err error) {
			if resp, err = c.KV().Get(bounds.Context(c.T), c.parts[0].key(""), clientv3.WithRev(1)); errors.Is(err, rpctypes.ErrCompacted) {
				c.T.Fatal(err)
			}
			return err
		})
		stores := c.Stores().Stores
		for i, s := range stores {
			stores[i] = tc.Store{ID: s.ID, Name: s.Name, State: s.State} // the rest follows elections
		}
		return fmt.Sprintf("revision %d, %+v, %+v", resp.Header.Revision, stores, c.Regions())
	}
	before := state()
	commands()
	if after := state(); after != before {
		c.T.Fatalf("the cluster changed from\n%s\nto\n%s", before, after)
	}
}

// awaitRefilled waits until only the running nodes are members, and every region has three voters among them.
func (c *cluster) awaitRefilled(limit time.Duration, lost []*proc.Node) {
	c.T.Helper()
	bounds.WithTimeout(limit).Eventually(c.T, "removing the lost members", func(context.Context) error {
		for _, n := range c.ring {
			if !slices.Contains(lost, n) {
				tc.Must(c.T, n.CheckRunning())
			}
		}
		stores := c.Stores().Stores
		if len(stores) != len(c.ring)-len(lost) {
			return fmt.Errorf("the stores are %+v", stores)
		}
		for _, r := range c.Regions() {
			if !r.HasVoters(3) || slices.ContainsFunc(r.Peers, func(p tc.Peer) bool {
				return !slices.ContainsFunc(stores, func(s tc.Store) bool { return s.ID == p.Store })
			}) {
				return fmt.Errorf("want three voters: %+v", r)
			}
		}
		return nil
	})
	members, err := c.KV().MemberList(bounds.Context(c.T))
	tc.Must(c.T, err)
	for _, m := range members.Members {
		if slices.Contains(names(lost), m.Name) {
			c.T.Errorf("%s is still a member", m.Name)
		}
	}
}

var refusal = regexp.MustCompile(`(?m)^braid: .*(is not a member of this cluster|permanently removed)`)

// checkRefused starts a removed member with its old data.
func (c *cluster) checkRefused(n *proc.Node) {
	c.T.Helper()
	tc.Must(c.T, n.Launch())
	status, err := n.ExitCode(bounds.Context(c.T))
	tc.Must(c.T, err)
	if log := n.LogTail(); status != 1 || !refusal.MatchString(log) || strings.Contains(log, proc.ReadyLine) {
		c.T.Errorf("the removed member %s was not refused:\n%s", n.Name, log)
	}
}

func names(nodes []*proc.Node) (list []string) {
	for _, n := range nodes {
		list = append(list, n.Name)
	}
	return list
}
