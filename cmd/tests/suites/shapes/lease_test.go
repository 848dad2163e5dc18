//go:build linux

package shapes

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// leaseTTL outlasts a run.
const leaseTTL = 7200

const listLeases = "list of leases"

var leaseShapes = []shape{
	{"grant, put and revoke", 600, nil, session},
	{wideLease, 160, nil, func(ctx context.Context, w *worker, _ int) error {
		return withLease(ctx, w, func(id clientv3.LeaseID) error { return putSpread(ctx, w, 20, clientv3.WithLease(id)) })
	}},
	{"put with a lease", 2000, grant, putLeased},
	{"100 renewals on a stream", 48, grant, renew},
	{"time to live with keys", 2000, grant, func(ctx context.Context, w *worker, _ int) error {
		resp, err := w.TimeToLive(ctx, w.lease, clientv3.WithAttachedKeys())
		if err != nil {
			return err
		}
		return expect("keys", len(resp.Keys), 1)
	}},
	{listLeases, 2000, grant, func(ctx context.Context, w *worker, _ int) error {
		resp, err := w.Leases(ctx)
		if err == nil && len(resp.Leases) == 0 {
			return errors.New("no lease is listed")
		}
		return err
	}},
}

// grant gives the worker a lease with one key.
func grant(ctx context.Context, w *worker) error {
	resp, err := w.Grant(ctx, leaseTTL)
	if err != nil {
		return err
	}
	w.lease = resp.ID
	return putLeased(ctx, w, 0)
}

func putLeased(ctx context.Context, w *worker, _ int) error {
	return tc.ErrOf(w.Put(ctx, w.prefix+"leased", smallValue, clientv3.WithLease(w.lease)))
}

func withLease(ctx context.Context, w *worker, use func(clientv3.LeaseID) error) error {
	lease, err := w.Grant(ctx, leaseTTL)
	if err != nil {
		return err
	}
	return errors.Join(use(lease.ID), tc.ErrOf(w.Revoke(ctx, lease.ID)))
}

func session(ctx context.Context, w *worker, _ int) error {
	return withLease(ctx, w, func(id clientv3.LeaseID) error {
		return tc.ErrOf(w.Put(ctx, fmt.Sprintf("%ssession/%x", w.prefix, id), "", clientv3.WithLease(id)))
	})
}

func renew(ctx context.Context, w *worker, _ int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewLeaseClient(w.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	for range 100 {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(w.lease)}); err != nil {
			return err
		}
		resp, err := stream.Recv()
		if err := errors.Join(err, expect("seconds", int(resp.GetTTL()), leaseTTL)); err != nil {
			return err
		}
	}
	return nil
}
