package rewind

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/restore"
)

// witnessesMax bounds the keys that are read to prove a lease's age. Without a proof, the keys only get a new lease.
const witnessesMax = 32

// leases chooses the leases of restored keys (J15). Clients may choose ids, so an id of the target may be another's now.
type leases struct {
	// selects reports whether a key is one that the restore may change.
	selects func(key []byte) bool
	point   repository.Point
	// sameHistory says that the cluster's revisions continue the point's.
	sameHistory bool
	authEnabled bool
	ttls        map[int64]int64 // at the target; zero if unknown
	out         io.Writer

	// These are by the target's ids.
	accepted map[int64]leaseUse // as they were when they were found usable, or granted
	replaced map[int64]bool
	ready    map[int64]bool // known to exist
}

// leaseUse describes an existing lease.
type leaseUse struct {
	ttl             int64
	inside, outside bool // it has selected keys, and others
	predatesTarget  bool
}

// substitute returns the id that replaces one. It depends only on the point, so that another run finds its keys restored.
func (l *leases) substitute(id int64) int64 {
	sum := sha256.Sum256(fmt.Append(nil, id, l.point.Position, l.point.Time.UnixNano()))
	return int64(binary.BigEndian.Uint64(sum[:])>>1) | 1 // positive
}

// actual returns the lease that the keys of one get.
func (l *leases) actual(id int64) int64 {
	if l.replaced[id] {
		return l.substitute(id)
	}
	return id
}

// usable decides whether more of the prefix's keys may be attached to an existing lease.
func (l *leases) usable(id int64, now leaseUse) bool {
	before, accepted := l.accepted[id]
	switch {
	case now.inside || now.predatesTarget:
		return true
	case now.outside: // the restore may have deleted its keys under the prefix
		return accepted && before.outside
	case accepted:
		return true
	}
	// Nothing tells whose a lease without keys is. With authentication, a key would deny its holder the next renewal.
	return !l.authEnabled && l.sameHistory && now.ttl == l.ttls[id]
}

// judge accepts or replaces a lease, unless it does not exist.
func (l *leases) judge(ctx context.Context, conn *grpc.ClientConn, id int64) (exists bool, _ error) {
	use, err := l.inspect(ctx, conn, id)
	if err != nil || use.ttl == 0 {
		return false, err
	}
	if l.usable(id, use) {
		if _, known := l.accepted[id]; !known {
			l.accepted[id] = use
		}
	} else if !l.replaced[id] {
		l.replaced[id] = true
		fmt.Fprintf(l.out, "warning: lease %x may be another client's now; its keys get the new lease %x\n", uint64(id), l.substitute(id))
	}
	return true, nil
}

func (l *leases) inspect(ctx context.Context, conn *grpc.ClientConn, id int64) (use leaseUse, _ error) {
	ctx, cancel := context.WithTimeout(ctx, patience/2)
	defer cancel()
	lease, err := pb.NewLeaseClient(conn).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})
	if err != nil {
		return use, err
	}
	use.ttl, use.inside = max(lease.GrantedTTL, 0), slices.ContainsFunc(lease.Keys, l.selects)
	others := slices.DeleteFunc(lease.Keys, l.selects)
	use.outside = len(others) > 0
	if use.inside || !l.sameHistory {
		return use, nil
	}
	for _, key := range others[:min(len(others), witnessesMax)] {
		resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: key, KeysOnly: true})
		if err != nil {
			return use, err
		}
		if resp.Count > 0 && resp.Kvs[0].ModRevision <= int64(l.point.Revision) {
			use.predatesTarget = true
			break
		}
	}
	return use, nil
}

// check judges the leases of a plan, before the restore deletes any of their keys.
func (l *leases) check(ctx context.Context, cluster *changes.Source, planned map[int64]bool, report func(done, total int64)) error {
	clear(l.accepted) // since an earlier check, a lease may have ended and its id been reused
	ids := slices.Sorted(maps.Keys(planned))
	existing, err := cluster.LeaseTTLs(ctx, ids)
	if err != nil {
		return err
	}
	return cluster.Transfer(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		bounded, cancel := context.WithTimeout(ctx, patience/2)
		defer cancel()
		auth, err := pb.NewAuthClient(conn).AuthStatus(bounded, &pb.AuthStatusRequest{})
		if err != nil {
			return err
		}
		l.authEnabled = auth.Enabled
		for i, id := range ids {
			report(int64(i), int64(len(ids)))
			if existing[id] == 0 {
				continue
			}
			if _, err := l.judge(ctx, conn, id); err != nil {
				return err
			}
		}
		return nil
	})
}

// prepare makes sure that the actual lease for an id exists.
func (l *leases) prepare(ctx context.Context, conn *grpc.ClientConn, id int64) error {
	for !l.ready[id] {
		granted, err := l.grant(ctx, conn, id)
		switch {
		case err != nil:
			return err
		case l.replaced[id]:
			l.ready[id] = true
		case granted:
			l.accepted[id], l.ready[id] = leaseUse{}, true
		default: // it may have changed hands since the plan
			exists, err := l.judge(ctx, conn, id)
			if err != nil {
				return err
			}
			if !exists {
				return rpctypes.ErrGRPCLeaseNotFound // it is expiring, and the pass retries
			}
			l.ready[id] = !l.replaced[id]
		}
	}
	return nil
}

// grant reports false if the lease exists. It asks first, because a grant would revoke a retired lease with all of its keys.
func (l *leases) grant(ctx context.Context, conn *grpc.ClientConn, id int64) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, patience/2)
	defer cancel()
	client := pb.NewLeaseClient(conn)
	existing, err := client.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: l.actual(id)})
	if err != nil || existing.GrantedTTL > 0 {
		return false, err
	}
	resp, err := client.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: l.actual(id), TTL: cmp.Or(l.ttls[id], restore.UnknownLeaseTTL)})
	if changes.Is(err, rpctypes.ErrLeaseExist) {
		return false, nil
	}
	if err == nil && l.ttls[id] == 0 {
		fmt.Fprintf(l.out, "warning: the TTL of lease %x is unknown; it now has %d seconds\n", uint64(resp.ID), resp.TTL)
	}
	return err == nil, err
}
