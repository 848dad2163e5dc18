package usageview

import (
	"context"
	"math"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/usage"
	"braid/cmd/internal/server/usage/usagepb"
	"braid/internal/background"
)

// Fetch asks a node. A scan may outlast ctx: it fails when the node has sent nothing for timeout.
func Fetch(ctx context.Context, conn *grpc.ClientConn, q usage.Query, timeout time.Duration, progress func(done, total int64), heldBack func(background.Cause)) (*View, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	watchdog := time.AfterFunc(timeout, cancel)
	defer watchdog.Stop()
	req := &usagepb.Request{Prefix: q.Prefix, Depth: int64(q.Depth), Top: int64(q.Top), Order: q.Order, ObserveSeconds: int64(math.Ceil(q.Observe.Seconds()))}
	stream, err := usagepb.NewUsageClient(conn).Measure(ctx, req, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	for err == nil {
		var r *usagepb.Report
		r, err = stream.Recv()
		heldBack(background.Cause(r.GetProgress().GetHeldBack()))
		if err == nil && r.Progress == nil {
			watchdog.Reset(timeout)
			v := New(r)
			v.CheckOrder(q.Order, r)
			v.AddTenants(limitpb.NewLimitsClient(conn).List(ctx, &limitpb.ListRequest{Prefix: q.Prefix}))
			return v, nil
		} else if p := r.GetProgress(); p.GetRegions() > 1 {
			progress(p.RegionsDone, p.Regions)
		} else if p != nil {
			progress(p.Keys, 0)
		}
		watchdog.Reset(timeout)
	}
	if ctx.Err() != nil {
		err = status.Errorf(codes.DeadlineExceeded, "no response for %v; this command needs a quorum", timeout)
	}
	return nil, usage.ExplainDenial(err)
}
