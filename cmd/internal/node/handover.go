package node

import (
	"context"
	"time"

	"go.uber.org/zap"

	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/raftid"
	"braid/raftstore/transport"
)

const (
	handOverLook = 5 * time.Millisecond
	// drainMax bounds how long a node that stops waits for the requests it has: without a quorum
	// they would last as long as etcd's timeouts do.
	drainMax = 2 * time.Second
)

// handOver gives away the leadership of every group before the node stops, so that clients and the
// placement group need not wait until it is missed. It ends when this node leads nothing that another
// could lead and has heard of the new leaders, so that others have as well and send nothing here any
// more, or after handOverMax.
func (n *Node) handOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, n.tuning.handOverMax)
	defer cancel()
	retry := time.NewTicker(n.tuning.handOverMax / 3)
	defer retry.Stop()
	look := time.NewTicker(handOverLook)
	defer look.Stop()
	given := map[raftid.GroupID]bool{}
	for round := 0; ; round++ {
		for _, st := range n.store.Statuses() {
			if to, ok := n.successor(&st, round); ok {
				if err := n.store.Transfer(st.ID, to); err == nil {
					given[st.ID] = true
				}
			}
		}
		if len(given) == 0 {
			return
		}
		for again := false; !again; {
			select {
			case <-ctx.Done():
				n.log.Warn("stopping before all leadership was transferred", zap.Int("groups", n.keeps(given, round)))
				return
			case <-retry.C:
				again = true
			case <-look.C:
				if n.keeps(given, round) == 0 {
					return
				}
			}
		}
	}
}

// leavePeers lets the writes that peers have forwarded finish, and keeps further ones away.
func leavePeers(ctx context.Context, net *transport.Transport, timeout time.Duration, log *zap.Logger) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := net.Leave(ctx); err != nil {
		log.Warn("stopping before all forwarded writes have finished", zap.Error(err))
	}
}

// keeps counts the groups led here that another replica could lead, and those given away of which no new
// leader is known.
func (n *Node) keeps(given map[raftid.GroupID]bool, round int) (count int) {
	for _, st := range n.store.Statuses() {
		if _, ok := n.successor(&st, round); ok || given[st.ID] && st.Leader == 0 {
			count++
		}
	}
	return count
}

// successor returns the replica that should take over a locally led group.
func (n *Node) successor(st *raftstore.GroupStatus, round int) (raftid.ReplicaID, bool) {
	if !st.Leading {
		return 0, false
	}
	p, ok := n.storeView().Successor(n.descriptorOf(st.ID), round, n.regions.policy.colocated.Load())
	return p.Replica, ok
}

// descriptorOf returns the descriptor of a local group, or an empty one.
func (n *Node) descriptorOf(group raftid.GroupID) *pdpb.Descriptor {
	if group == raftid.PDGroup {
		return new(n.pdGroup())
	}
	if h := n.regions.Get(group); h != nil {
		return new(h.Descriptor())
	}
	return &pdpb.Descriptor{}
}

// awaitLeaders waits until the replicas here know who leads their groups: before, requests would
// wait for that. etcd's server waits for its first leader, too. Bounded, because a region without a
// quorum must not keep the others from being served.
func (n *Node) awaitLeaders(ctx context.Context) {
	const look = 10 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, time.Second+3*time.Duration(n.cfg.ElectionMs)*time.Millisecond)
	defer cancel()
	tick := time.NewTicker(look)
	defer tick.Stop()
	for {
		unled := 0
		for _, h := range n.regions.All() {
			if leader, here := h.Leader(); leader == 0 && !here {
				unled++
			}
		}
		if leader, _ := n.oracle.Leader(); leader != 0 && unled == 0 {
			return
		}
		select {
		case <-ctx.Done():
			n.log.Warn("serving clients while some regions have no leader", zap.Int("regions", unled))
			return
		case err := <-n.fatal:
			n.fatal <- err // whoever waits for the node hears of it
			return
		case <-tick.C:
		}
	}
}
