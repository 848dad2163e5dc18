package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/tests/control"
	"braid/cmd/tests/proc"
)

// churnLead is how long regions change before the fault, and again after it.
const churnLead = 3 * time.Second

// startChurn splits, merges and moves regions until stop is called, if the round asks for that.
func (r *round) startChurn(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	if r.churn {
		wg.Go(func() {
			r.churned = control.Braid{Cluster: r.cluster}.Churn(ctx, rand.New(rand.NewPCG(r.seed, 3)), r.profile.splits)
			r.log.Info("changed regions", zap.Stringer("completed", r.churned), zap.NamedError("last-failure", r.churned.LastFailure))
		})
	}
	return func() { cancel(); wg.Wait() }
}

// moveReplica moves a replica of a random region, half of the time the leader's, to a node without
// one. With crash, the source, the target or a leader is killed shortly after the move has started.
func (r *round) moveReplica(ctx context.Context, crash bool) error {
	now, err := r.mover.Find(ctx)
	if err != nil {
		return err
	}
	regions := now.Regions()
	region := regions[r.rng.IntN(len(regions))]
	group := now[region]
	from := group.Node
	if r.rng.IntN(2) == 0 {
		from = group.Voters[r.rng.IntN(len(group.Voters))]
	}
	spare := slices.DeleteFunc(r.rng.Perm(r.nodes), func(i int) bool { return slices.Contains(group.Voters, i) })
	if len(spare) == 0 {
		return fmt.Errorf("region %s has a replica on every node", region)
	}
	to, admin := spare[0], control.Braid{Cluster: r.cluster}
	if err := admin.StartMove(ctx, region, from, to); err != nil {
		return err
	}
	if crash {
		if err := proc.Wait(ctx, time.Duration(r.rng.IntN(400))*time.Millisecond); err != nil {
			return err
		}
		victims := []int{from, to, group.Node, now[control.Oracle].Node}
		if err := restart(ctx, r.cluster.Nodes[victims[r.rng.IntN(len(victims))]]); err != nil {
			return err
		}
	}
	return admin.AwaitMove(ctx, region, from, to)
}

// replaceMember removes a member, wipes its disk, and adds a new member at the same addresses.
func (r *round) replaceMember(ctx context.Context, victim int) error {
	node := r.cluster.Nodes[victim]
	c, err := clientv3.New(clientv3.Config{Endpoints: slices.Delete(r.cluster.Endpoints(), victim, victim+1), Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer c.Close()
	// Requests time out or meet the strict checks, so the member list decides whether to repeat them.
	ensure := func(listed bool) error {
		var last error
		err := proc.Poll(ctx, 200*time.Millisecond, func() (bool, error) {
			var list *clientv3.MemberListResponse
			if list, last = c.MemberList(ctx); last != nil {
				return false, nil
			}
			i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return slices.Contains(m.PeerURLs, node.PeerURL()) })
			if listed && i < 0 {
				_, last = c.MemberAdd(ctx, []string{node.PeerURL()})
			} else if !listed && i >= 0 {
				_, last = c.MemberRemove(ctx, list.Members[i].ID)
			}
			return last == nil, nil
		})
		return errors.Join(err, last)
	}
	if err := ensure(false); err != nil {
		return fmt.Errorf("failed to remove %s: %w", node.Name, err)
	}
	if err := node.Kill(); err != nil {
		return err
	}
	// The old member's journal is still part of the committed order.
	former := filepath.Join(node.Dir, "former")
	if err := os.Rename(node.DataDir(), former); err != nil {
		return err
	}
	r.formerDirs = append(r.formerDirs, former)
	if err := ensure(true); err != nil {
		return fmt.Errorf("failed to add %s: %w", node.Name, err)
	}
	node.Existing = true
	return node.Start(ctx)
}
