package fault

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/tests/control"
	"braid/cmd/tests/proc"
)

// Changes of leaders, replicas and members. Only the replacements use their victim.
var (
	// TransferLeaders transfers the leadership of four random groups.
	TransferLeaders = Fault{inject: transferLeaders}
	// MoveThreeReplicas moves random replicas, one after another.
	MoveThreeReplicas = Fault{Need: NeedsSpareNodes, inject: moveThreeReplicas}
	// KillDuringMove moves a random replica, and kills its source, its target or a leader.
	KillDuringMove = Fault{Need: NeedsSpareNodes, inject: func(ctx context.Context, r *Runner, _ Victims) error {
		return r.moveReplica(ctx, true)
	}}
	// Replace removes a running member, and adds an empty one.
	Replace = Fault{Need: NeedsRetire, inject: func(ctx context.Context, r *Runner, v Victims) error {
		return r.replaceMember(ctx, v.Node)
	}}
	// KillAndReplace is Replace for a member that has been lost.
	KillAndReplace = Fault{Need: NeedsRetire, inject: killAndReplace}
)

func transferLeaders(ctx context.Context, r *Runner, _ Victims) error {
	for range 4 {
		now, err := r.Find(ctx)
		if err != nil {
			return err
		}
		groups := append(now.Regions(), control.Oracle)
		if err := r.Move(ctx, now, groups[r.Rand.IntN(len(groups))]); err != nil {
			return err
		}
		if err := proc.Wait(ctx, 400*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

func moveThreeReplicas(ctx context.Context, r *Runner, _ Victims) error {
	for range 3 {
		if err := r.moveReplica(ctx, false); err != nil {
			return err
		}
	}
	return nil
}

func killAndReplace(ctx context.Context, r *Runner, v Victims) error {
	if err := r.Cluster.Nodes[v.Node].Kill(); err != nil {
		return err
	}
	return r.replaceMember(ctx, v.Node)
}

// moveReplica moves a replica of a random region, half of the time the leader's, to a node without
// one. With crash, the source, the target or a leader is killed shortly after the move has started.
func (r *Runner) moveReplica(ctx context.Context, crash bool) error {
	now, err := r.Find(ctx)
	if err != nil {
		return err
	}
	regions := now.Regions()
	region := regions[r.Rand.IntN(len(regions))]
	group := now[region]
	from := group.Node
	if r.Rand.IntN(2) == 0 {
		from = group.Voters[r.Rand.IntN(len(group.Voters))]
	}
	spare := slices.DeleteFunc(r.Rand.Perm(len(r.Cluster.Nodes)), func(i int) bool {
		return slices.Contains(group.Voters, i) || r.Cluster.Nodes[i] == r.Drained
	})
	if len(spare) == 0 {
		return fmt.Errorf("region %s has a replica on every node", region)
	}
	to, admin := spare[0], control.Braid{Cluster: r.Cluster}
	if err := admin.StartMove(ctx, region, from, to); err != nil {
		return err
	}
	if crash {
		if err := proc.Wait(ctx, time.Duration(r.Rand.IntN(400))*time.Millisecond); err != nil {
			return err
		}
		victims := []int{from, to, group.Node, now[control.Oracle].Node}
		if err := r.restart(ctx, r.Cluster.Nodes[max(r.Survivors, victims[r.Rand.IntN(len(victims))])]); err != nil {
			return err
		}
	}
	return admin.AwaitMove(ctx, region, from, to)
}

// replaceMember removes a member, wipes its disk, and adds a new member at the same addresses.
func (r *Runner) replaceMember(ctx context.Context, victim int) error {
	node := r.Cluster.Nodes[victim]
	c, err := clientv3.New(clientv3.Config{Endpoints: slices.Delete(r.Cluster.Endpoints(), victim, victim+1), Logger: zap.NewNop()})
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
	if err := r.Retire(node); err != nil {
		return err
	}
	if err := ensure(true); err != nil {
		return fmt.Errorf("failed to add %s: %w", node.Name, err)
	}
	node.Existing = true
	return node.Start(ctx)
}
