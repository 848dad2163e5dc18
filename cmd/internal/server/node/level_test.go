package node

import (
	"context"
	"errors"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/regionclient"
)

// startAtLevel2 starts a cluster whose last member holds level 2, because its directory has promised that much.
func (c *testCluster) startAtLevel2() (holder *testNode) {
	holder = c.nodes[len(c.nodes)-1]
	for _, n := range c.nodes { // the others would not wait for a holder that has never started
		holdVersion(n.cfg)
	}
	c.start(c.nodes...)
	c.stop(c.nodes...)
	for _, n := range c.nodes {
		n.cfg.HoldClusterVersion = n == holder
	}
	id := holder.storedIdentity()
	id.Format = pdpb.LevelMembership
	c.noError(datadir.WriteIdentity(holder.cfg.DataDir, *id))
	c.start(c.nodes...)
	c.awaitLevel(pdpb.LevelMembership)
	return holder
}

func (c *testCluster) awaitLevel(level pdpb.Level) {
	c.t.Helper()
	for _, n := range c.nodes {
		c.eventually("the level is reached", func() bool { return n.n.oracle.Level() >= level })
		if got := n.storedIdentity().Format; got != level {
			c.t.Fatalf("%s has format %d, want %d", n.cfg.Name, got, level)
		}
	}
}

func TestHoldAtLevel2(t *testing.T) {
	skipIfShort(t)
	inEachMode(t, func(t *testing.T, mode func(*config.Config)) {
		c := newCluster(t, 3, mode, logEveryRequest)
		first, holder := c.nodes[0], c.startAtLevel2()
		want := admission.LevelError{Level: pdpb.LevelDirect, Member: holder.n.self, Name: holder.cfg.Name, Obstacle: admission.Held}
		c.eventually("the holder is named", func() bool {
			held, ok := errors.AsType[*admission.LevelError](first.n.peering.EnsureLevel(within(t), pdpb.LevelDirect, 0))
			return ok && *held == want
		})
		c.noError(first.n.ensureLevel(within(t), 0)) // member changes are allowed
		c.eventually("a write is forwarded without stage times", func() bool {
			n := c.replicaOf("a", false)
			_, err := n.kv.Put(within(t), &pb.PutRequest{Key: []byte("a")})
			return err == nil && slices.Contains(n.lastStages(), "forward") && !slices.Contains(n.lastStages(), "apply")
		})
		c.awaitLevel(pdpb.LevelMembership)

		c.stop(holder)
		holder.cfg.HoldClusterVersion = false
		c.start(holder)
		c.awaitLevel(pdpb.LevelMax)
	})
}

// delayedPrepare withholds the prepares of one region until a direct attempt has had its response.
type delayedPrepare struct {
	*regionclient.Client
	region   pdpb.RegionID
	released context.Context
	release  context.CancelFunc
}

func (s *delayedPrepare) Prepare(ctx context.Context, d pdpb.Descriptor, req *regionpb.PrepareRequest) (mvcc.Revision, error) {
	if d.ID == s.region {
		select {
		case <-s.released.Done():
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	return s.Client.Prepare(ctx, d, req)
}

func (s *delayedPrepare) PrepareDirect(ctx context.Context, store raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error)) {
	s.Client.PrepareDirect(ctx, store, req, func(rev mvcc.Revision, err error) {
		s.release()
		reply(rev, err)
	})
}

// A transaction is half prepared at level 2, and a direct attempt at its keys follows the raise.
func TestPendingPrepareAcrossRaise(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("m"))
	c.tune.requestTimeout = patience
	n, ctx := c.startAtLevel2(), within(t)
	n.put("a", "0")
	base := n.put("z", "0")
	s := &delayedPrepare{Client: n.n.store.Client, region: n.regionOf("z").ID}
	s.released, s.release = context.WithCancel(ctx)
	defer s.release()
	r := router.New(n.n.oracle, s, router.Options{RequestTimeout: patience, Level: n.n.oracle.Level})
	write := func(value string) (int64, error) {
		resp, err := r.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{opPut("a", value), opPut("z", value)}})
		return resp.GetHeader().GetRevision(), err
	}
	var first int64
	done := make(chan error, 1)
	go func() {
		var err error
		first, err = write("1")
		done <- err
	}()
	c.eventually("one part is prepared", func() bool { return n.n.host.Get(n.regionOf("a").ID).Stats().Prepared > 0 })

	n.orderCommand(pdpb.Command{Kind: pdpb.RaiseLevel, Level: pdpb.LevelDirect})
	second, err := write("2")
	c.noError(errors.Join(err, <-done))
	want := "22"
	if first > second { // on a slow machine the first attempt times out and is repeated (T6)
		want = "11"
	}
	if got := n.get("a") + n.get("z"); got != want || min(first, second) != base+1 || max(first, second) != base+2 {
		t.Errorf("values %s at revisions %d and %d, want %s at the two after %d", got, first, second, want, base)
	}
}
