package node

import (
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// peerBytesReceived returns what a node has received from all peers.
func (n *testNode) peerBytesReceived(t *testing.T) (bytes int) {
	counters := make(chan prometheus.Metric)
	go func() {
		defer close(counters)
		n.n.metrics.peerRecv.Collect(counters)
	}()
	for counter := range counters {
		var m dto.Metric
		if err := counter.Write(&m); err != nil {
			t.Error(err)
		}
		bytes += int(m.GetCounter().GetValue())
	}
	return bytes
}

// PD's stream tells a node that the remote regions of a wide watch have not changed.
func TestUnchangedRemoteRegionsCostNoPolls(t *testing.T) {
	t.Parallel() // it mostly waits
	const writes = 200
	c := fiveNodes(t)
	n := c.nodes[slices.IndexFunc(c.nodes, func(n *testNode) bool { return replicaOf(n.n.host, "e") != nil })]
	w := n.watch()
	w.create(&pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte("z")})
	w.next()
	before, began := n.n.sources.Polls(), time.Now()
	for range writes {
		rev := n.put("e", "")
		if r := w.next(); len(r.Events) != 1 || r.Events[0].Kv.ModRevision != rev {
			t.Fatalf("got %s, want the put at %d", show(r), rev)
		}
	}
	// Each source also responds every 300 ms, to show that it is alive.
	alive := uint64(len(c.nodes)-1) * uint64(time.Since(began)/(300*time.Millisecond))
	if polls := n.n.sources.Polls() - before; polls > writes/10+alive {
		t.Errorf("%d writes to a local region took %d polls, of which %d may have been due", writes, polls, alive)
	}
	w.cancel()
	c.stop(c.nodes...)
}

// A node without a replica receives only the events that its clients watch.
func TestUnwatchedEventsStayAtTheirReplicas(t *testing.T) {
	skipIfShort(t)
	t.Parallel() // it mostly waits
	const writes, valueBytes = 50, 64 << 10
	c := fiveNodes(t)
	holds := func(n *testNode) bool { return replicaOf(n.n.host, "e") != nil }
	writer := c.nodes[slices.IndexFunc(c.nodes, holds)]
	watcher := c.nodes[slices.IndexFunc(c.nodes, func(n *testNode) bool { return !holds(n) })]
	w := watcher.watch()
	w.create(&pb.WatchCreateRequest{Key: []byte("e")})
	w.next()
	// The watched event follows the others, so they have been sent or left out when it arrives.
	write := func(valueBytes int) {
		value := make([]byte, valueBytes)
		for range writes {
			rand.Read(value)
			writer.put("f", string(value))
		}
		rev := writer.put("e", "")
		if r := w.next(); len(r.Events) != 1 || r.Events[0].Kv.ModRevision != rev {
			t.Fatalf("got %s, want the put at %d", show(r), rev)
		}
	}
	// The first response may be a gap, whose events do not count towards a filter.
	write(1)
	write(1)
	before := watcher.peerBytesReceived(t)
	write(valueBytes)
	if got := watcher.peerBytesReceived(t) - before; got > writes*valueBytes/10 {
		t.Errorf("the watcher's node received %d bytes while %d were written", got, writes*valueBytes)
	}
	w.cancel()
	c.stop(c.nodes...)
}
