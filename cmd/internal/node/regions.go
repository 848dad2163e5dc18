package node

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/config"
	"braid/cmd/internal/task"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/raftid"
	"braid/region"
	"braid/region/host"
)

// regions are the replicas that live on this node.
type regions struct {
	*host.Host
	node        *Node
	order       *order.Client // idle in single-group mode
	sharedFsync func() bool
	// self-ordered replicas of a single-group store get these.
	orderer region.Orderer
	meta    region.MetaMachine
	abandon func(pdpb.AttemptID)

	compared bool // the split keys; owned by reconcileLoop
	policy   policy

	ready    chan struct{} // closed once every replica that belongs here runs
	nowReady func()
	defrags  chan defragRequest
	wakeups  [host.NumTasks]chan struct{}
}

func newRegions(n *Node) *regions {
	r := &regions{Host: host.New(), node: n, ready: make(chan struct{}), defrags: make(chan defragRequest)}
	r.nowReady = sync.OnceFunc(func() { close(r.ready) })
	for i := range r.wakeups {
		r.wakeups[i] = make(chan struct{}, 1)
	}
	return r
}

func peerOn(d pdpb.Descriptor, store raftid.StoreID) (raftid.ReplicaID, bool) {
	for _, p := range d.Peers {
		if p.Store == store {
			return p.Replica, true
		}
	}
	return 0, false
}

// directoryChanged is called by pd's client or machine and must not block.
func (n *Node) directoryChanged() {
	n.regions.wake(host.TaskReconcile)
	n.settings.directoryChanged()
	n.peering.Wake()
	n.sources.DirectoryChanged()
	for _, ch := range []chan struct{}{n.replan, n.oracle.changed} {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
}

// reconcilePause, times the number of regions, separates two passes over the directory. Frequent changes then share
// a pass, and their cost stays a small share of a core at any size.
const reconcilePause = 10 * time.Microsecond

// reconcileLoop keeps the local replicas in line with the directory.
func (r *regions) reconcileLoop() {
	if r.awaitCurrentDirectory() != nil {
		return
	}
	for {
		if err := r.reconcile(); err != nil {
			r.node.fail(err)
			return
		}
		if task.Sleep(r.node.tasks.Context(), time.Duration(len(r.node.oracle.Regions()))*reconcilePause) != nil {
			return
		}
		select {
		case <-r.node.tasks.Context().Done():
			return
		case <-r.wakeups[host.TaskReconcile]:
		}
	}
}

func (r *regions) reconcile() error {
	n := r.node
	if err := r.reconcileSingle(); err != nil {
		return err
	}
	d := n.oracle.Directory()
	if d == nil || d.Version == 0 {
		return nil
	}
	if d.ClusterID != n.cluster {
		return fmt.Errorf("the placement group describes cluster %x, this node belongs to %x", d.ClusterID, n.cluster)
	}
	r.compareSplits(d)
	if err := r.reconcileReplicas(d.Regions); err != nil {
		return err
	}
	r.nowReady()
	return nil
}

// compareSplits warns, once, when a new store has other regions than the flags of this node ask for:
// those of pd's first leader count.
func (r *regions) compareSplits(d *order.Directory) {
	if r.compared || !r.node.identity.Joining || len(r.node.cfg.SplitKeys) == 0 {
		return
	}
	r.compared = true
	var have [][]byte
	for i := range d.Regions {
		if start := d.Regions[i].Span.Start; len(start) > 0 && d.Regions[i].Origin.Region == 0 {
			have = append(have, start)
		}
	}
	if want := r.node.cfg.SplitKeys; !slices.EqualFunc(have, want, bytes.Equal) {
		r.node.log.Warn("ignoring --region-split-keys; the cluster was created with different keys",
			zap.String("given", config.FormatSplitKeys(want)), zap.String("store", config.FormatSplitKeys(have)))
	}
}

// policyLoop makes the leadership decisions that cannot wait for the scheduler.
func (r *regions) policyLoop() {
	sample := time.NewTicker(sampleEvery)
	defer sample.Stop()
	began, pause := time.Now(), electFirstAfter
	first := time.NewTimer(pause)
	defer first.Stop()
	var terms placement.LeaderlessTerms
	for {
		select {
		case <-r.node.tasks.Context().Done():
			return
		case <-sample.C:
			r.runPolicy()
		case <-first.C:
			var campaigns int
			terms, campaigns = r.electFirst(terms)
			if pause = min(4*pause, time.Second); time.Since(began) < electFirstFor {
				first.Reset(pause + time.Duration(campaigns)*time.Millisecond) // repeating an election aborts it
			}
		}
	}
}

// Leaderless regions are looked for electFirstAfter the start, and again after pauses that grow to a second,
// for electFirstFor.
const (
	electFirstAfter = 50 * time.Millisecond
	electFirstFor   = time.Minute
)

// electFirst campaigns where a region that is meant to be led here has no leader: at the first start
// the other replicas may not have been there yet. PreVote keeps this from disturbing anybody.
func (r *regions) electFirst(previous placement.LeaderlessTerms) (terms placement.LeaderlessTerms, campaigns int) {
	terms = placement.LeaderlessTerms{}
	for _, h := range r.All() {
		if leader, here := h.Leader(); leader != 0 || here {
			continue
		}
		st, ok := r.node.store.Status(h.ID())
		if !ok || st.Leader != 0 {
			continue
		}
		terms[h.ID()] = st.Term
		if !previous.MayCampaign(h.ID(), st.Term) || !r.preferredLeader(h.Descriptor()) {
			continue
		}
		campaigns++
		if err := r.node.store.Campaign(h.ID()); err != nil {
			r.node.log.Warn("failed to campaign", zap.Uint64("region", uint64(h.ID())), zap.Error(err))
		}
	}
	return terms, campaigns
}
