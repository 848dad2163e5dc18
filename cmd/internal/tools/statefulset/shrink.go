package statefulset

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/adminpb"
)

// stateLeaving is the state of a store whose removal was accepted.
const stateLeaving = "leaving"

// Shrink removes the members of all pods from ordinal replicas on, one at a time, and returns when their pods may be
// deleted (N3). client is any pod's client URL, and replicasFile holds the number of pods so far. With a readyPort, it
// first checks that a rolling restart may follow.
func Shrink(ctx context.Context, connect Connect, client Address, replicas int, replicasFile string, readyPort uint16, log *zap.Logger) error {
	// No pod starts without the file. It is missing if the hook runs before the installation, as under Argo CD.
	before, err := readReplicas(replicasFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var staying []Address
	for ordinal := range replicas {
		staying = append(staying, client.Of(ordinal))
	}
	if readyPort != 0 {
		check := restartCheck{connect: connect, pods: staying[:min(before, replicas)], readyPort: readyPort, resizing: before > replicas, log: log}
		if err := check.await(ctx); err != nil {
			return err
		}
	}
	progress := progressLog{log: log}
	for sawCluster := false; ; {
		doing := "waiting for a member list"
		list, via, err := connect.list(ctx, staying)
		if err == nil {
			sawCluster = true
			surplus := surplusMembers(client, replicas, list.Members)
			if len(surplus) == 0 {
				log.Info("no member is left to remove", zap.Int("members", len(list.Members)))
				return nil
			}
			doing = fmt.Sprintf("%d member(s) left to remove", len(surplus))
			if err = removeOne(ctx, connect, via, surplus, &progress); err == nil {
				continue
			}
			if code := status.Code(err); code == codes.PermissionDenied || code == codes.Unauthenticated {
				return fmt.Errorf("removing a member needs the root role: %w", err)
			}
		} else if !sawCluster && before <= replicas {
			// An upgrade that deletes no pod must be possible while the cluster is down, since it may be the repair.
			log.Warn("the cluster does not respond, and no pod is to be deleted; leaving the members unchanged", zap.Error(err))
			return nil
		}
		progress.report(doing, err)
		if err := task.Sleep(ctx, retryInterval); err != nil {
			return fmt.Errorf("interrupted; a removal that the cluster has accepted continues: %w", err)
		}
	}
}

// surplusMembers returns the ordinals of the members to remove, by id.
func surplusMembers(set Address, replicas int, members []*pb.Member) map[uint64]int {
	surplus := map[uint64]int{}
	for _, m := range members {
		if ordinal := set.ordinalOf(m.PeerURLs); ordinal >= replicas {
			surplus[m.ID] = ordinal
		}
	}
	return surplus
}

// firstToRemove prefers dead members, then one that is leaving: the cluster may refuse to remove others before them.
// It returns nil if no store is surplus.
func firstToRemove(surplus map[uint64]int, stores []*adminpb.StoreStatus) *adminpb.StoreStatus {
	stores = slices.DeleteFunc(slices.Clone(stores), func(s *adminpb.StoreStatus) bool {
		_, ok := surplus[s.Id]
		return !ok
	})
	if len(stores) == 0 {
		return nil
	}
	urgency := func(s *adminpb.StoreStatus) int {
		switch {
		case s.State == stateLeaving:
			return 1
		case !s.Alive:
			return 2
		}
		return 0
	}
	return slices.MaxFunc(stores, func(a, b *adminpb.StoreStatus) int {
		return cmp.Or(cmp.Compare(urgency(a), urgency(b)), cmp.Compare(surplus[a.Id], surplus[b.Id]))
	})
}

func removeOne(ctx context.Context, connect Connect, via Address, surplus map[uint64]int, progress *progressLog) error {
	st, err := connect.status(ctx, via)
	store := firstToRemove(surplus, st.GetStores())
	if err != nil || store == nil {
		return err
	}
	progress.report(fmt.Sprintf("removing %s, which holds %d region replica(s)", via.Of(surplus[store.Id]).Pod(), store.Replicas), nil)
	return connect.remove(ctx, via, store.Id)
}
