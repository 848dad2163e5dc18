package node

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/task"
	"braid/region/host"
)

// TestLargeRegionsSplit: a region that grows is divided until no part of it is too large.
func TestLargeRegionsSplit(t *testing.T) {
	skipIfShort(t)
	const most, keys, batch = 512 << 10, 10_000, 100
	c := newCluster(t, 1, func(c *config.Config) { c.RegionSplitBytes = most })
	c.hastenScheduler()
	c.start(c.nodes...)
	n := c.nodes[0]
	rnd := rand.NewChaCha8([32]byte{})
	for i := 0; i < keys; i += batch {
		txn := &pb.TxnRequest{}
		for k := i; k < i+batch; k++ {
			value := make([]byte, 200)
			_, _ = rnd.Read(value) // never fails
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Appendf(nil, "%05d", k), Value: value}}})
		}
		if _, err := n.kv.Txn(within(t), txn); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.n.engine.Flush(); err != nil {
		t.Fatal(err)
	}
	c.eventually("no region is too large", func() bool {
		list := n.n.oracle.Regions()
		return len(list) > 3 && !slices.ContainsFunc(n.n.host.All(), func(h *host.Replica) bool {
			size, err := n.n.engine.SpanBytes(h.Descriptor().Span)
			return err != nil || size > most
		})
	})
	if resp, err := n.kv.Range(within(t), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true}); err != nil || resp.Count != keys {
		t.Errorf("%d keys are left, %v", resp.GetCount(), err)
	}
}

// TestHotRegionSplits: the writes of one region are more than a busy node can give away, so it gives a part.
func TestHotRegionSplits(t *testing.T) {
	c := newCluster(t, 3, leadersApart)
	c.hastenScheduler()
	c.start(c.nodes...)
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer cancel()
	// A split needs dozens of recent requests. A single writer waits for each, and sends too few on a slow machine.
	var puts atomic.Int64
	for range 16 {
		writers.Go(func() {
			for task.Sleep(ctx, 20*time.Millisecond) == nil {
				i := int(puts.Add(1))
				// Whether it succeeds does not matter while leaders move.
				_, _ = c.nodes[i%len(c.nodes)].kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "%03d", i*617%997)})
			}
		})
	}
	c.awaitLed("one region is written", func(led []int) bool { return slices.Min(led) >= 1 })
	for _, d := range c.nodes[0].n.oracle.Regions() {
		if len(d.Span.Start) > 0 && bytes.Compare(d.Span.Start, []byte("997")) > 0 {
			t.Errorf("%v is not written", &d)
		}
	}
}
