package gateway

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/gateway/auth"
	"braid/gateway/keepalive"
	"braid/mvcc"
	"braid/router"
)

// As in etcd, a user needs a permission for all keys of a lease to use that lease (docs/design/access.md).

func (a asks) key(key []byte, kind authpb.Permission_Type) error {
	if kind == authpb.Permission_WRITE {
		return a.putKey(key)
	}
	return a.readKey(key)
}

// mayUseAllLeases spares the search for keys. Reading a lease shows only their names.
func (a asks) mayUseAllLeases(kind authpb.Permission_Type) bool {
	if kind == authpb.Permission_READ {
		return a.may(auth.Monitor|auth.Backup) == nil
	}
	return a.admin() == nil
}

// attached checks keys of a lease that have been read already.
func (a asks) attached(keys [][]byte, kind authpb.Permission_Type) error {
	if len(keys) == 0 || a.mayUseAllLeases(kind) {
		return nil
	}
	denied, err := a.s.denied.Get(a.view, a.info, kind, limitsSpan)
	if err != nil {
		return err
	}
	for _, key := range keys {
		if !denied.Contains(key) {
			continue
		}
		if err := a.key(key, kind); err != nil {
			return err
		}
	}
	return nil
}

// leasesSince checks the keys of leases as this node knows them, but no older than a revision.
func (a asks) leasesSince(rev mvcc.Revision, kind authpb.Permission_Type, ids ...int64) error {
	return a.leases(router.LeaseKeySearch{Leases: ids, Serializable: true, MinRevision: rev}, kind)
}

// renewal checks the keys of a lease for a stream that opened at a revision. The search can outlast the renewal, so it
// runs with the stream's context.
func (a asks) renewal(stream context.Context, permits *keepalive.Permits, opened mvcc.Revision, id int64) error {
	if a.mayUseAllLeases(authpb.Permission_WRITE) {
		return nil
	}
	claim := keepalive.Claim{User: *a.info, Lease: id, Settings: a.view.Fence()}
	return permits.Check(a.ctx, claim, max(opened, a.s.cfg.KV.LeaseAttachedAt(id)), func() error {
		ctx, cancel := context.WithTimeout(stream, a.s.cfg.RequestTimeout)
		defer cancel()
		search := asks{s: a.s, ctx: ctx, view: a.view, info: a.info}
		_, err := router.RetryOverload(ctx, func() (struct{}, error) {
			return struct{}{}, search.leasesSince(opened, authpb.Permission_WRITE, id)
		})
		return err
	})
}

// leases completes a search, and checks what it finds.
func (a asks) leases(q router.LeaseKeySearch, kind authpb.Permission_Type) error {
	if len(q.Leases) == 0 || a.mayUseAllLeases(kind) {
		return nil
	}
	denied, err := a.s.denied.Get(a.view, a.info, kind, limitsSpan)
	if err != nil || len(denied) == 0 {
		return err
	}
	q.Within = denied
	q.Found = func(key []byte) error { return a.key(key, kind) }
	return a.s.cfg.KV.SearchLeaseKeys(a.ctx, q)
}

// authorize checks a key-value request. Whoever attaches a key to a lease must be able to revoke it. The router asks
// before each step of a write, but the leases are searched again only if the settings have changed.
func (c *call) authorize(a asks) error {
	if err := a.request(c.req); err != nil {
		return err
	}
	if c.leasesPermitted.Load() == a.view {
		return nil
	}
	req, _ := c.req.(proto.Message)
	if err := a.leases(router.LeaseKeySearch{Leases: leasesOfPuts(req)}, authpb.Permission_WRITE); err != nil {
		return err
	}
	c.leasesPermitted.Store(a.view)
	return nil
}

// leasesOfPuts returns the distinct leases that a request names, in any branch.
func leasesOfPuts(req proto.Message) (ids []int64) {
	_ = EachWrite(req, func(put *pb.PutRequest, _ *pb.DeleteRangeRequest) error { // never fails
		if put.GetLease() != 0 {
			ids = append(ids, put.Lease)
		}
		return nil
	})
	slices.Sort(ids)
	return slices.Compact(ids)
}
