package main

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"braid/cmd/tests/proc"
)

const compactEvery = 5 * time.Second

// sustained measures clients that overwrite their keys beside periodic compactions. A node that holds its garbage
// collection back for too long would serve more at first, and grow.
func sustained(clients int, t Traffic) load {
	return func(ctx context.Context, c *cluster, r *result) error {
		return c.flooded(ctx, t, r, func(f *flood) error {
			return f.step(ctx, clients, r, func() error { return c.keepCompacting(ctx, r) })
		})
	}
}

// keepCompacting compacts at the previous period's revision, as an API server does, and samples the databases' sizes.
func (c *cluster) keepCompacting(ctx context.Context, r *result) error {
	var previous int64
	for began := time.Now(); time.Since(began) < c.duration; {
		var revision int64
		errs := proc.Wait(ctx, compactEvery)
		for _, n := range c.nodes {
			errs = errors.Join(errs, c.asRoot(n, func(conn *grpc.ClientConn) error {
				status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
				revision, r.DatabaseBytes = status.GetHeader().GetRevision(), append(r.DatabaseBytes, status.GetDbSize())
				return err
			}))
		}
		if errs == nil && previous > 0 {
			errs = c.compactAt(ctx, previous, false)
		}
		if errs != nil {
			return errs
		}
		previous = revision
	}
	return nil
}
