package gateway

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"braid/internal/stage"
)

// startStages starts to time a unary request.
func startStages(ctx context.Context, t *stage.Trace, req any) {
	first := stage.Other // other methods do most of their work outside the router
	switch req.(type) {
	case *pb.RangeRequest, *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest:
		first = stage.Admission
	}
	t.Start(ctx, first)
	if trace.SpanFromContext(ctx).IsRecording() {
		t.KeepIntervals()
	}
}

// exportStages adds the stages of a sampled request to the span that a stats handler has started.
func exportStages(ctx context.Context, req any, sum *stage.Summary) {
	if sum.Intervals == nil {
		return
	}
	span := trace.SpanFromContext(ctx)
	if ops := operationsOf(req); ops.count > 0 {
		span.SetAttributes(attribute.String("range_begin", ops.first[0].Key), attribute.String("range_end", ops.first[0].End))
	}
	if sum.Region != 0 {
		span.SetAttributes(attribute.Int64("braid.region", int64(sum.Region)), attribute.String("braid.leader_id", fmt.Sprintf("%x", sum.Leader)))
	}
	// The totals are complete even if there were too many intervals to keep.
	for s, d := range sum.Totals {
		if d > 0 {
			span.SetAttributes(attribute.Float64("braid.seconds."+stage.Stage(s).String(), d.Seconds()))
		}
	}
	tracer := span.TracerProvider().Tracer("braid/gateway")
	for _, in := range sum.Intervals {
		if in.Stage != stage.Other {
			_, child := tracer.Start(ctx, in.Stage.String(), trace.WithTimestamp(sum.Start.Add(in.Start)))
			child.End(trace.WithTimestamp(sum.Start.Add(in.End)))
		}
	}
}
