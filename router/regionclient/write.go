package regionclient

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/budget"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/internal/scratch"
	"braid/internal/stage"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

type result[T any] struct {
	value T
	err   error
}

// Write implements router.Stores.
func (c *Client) Write(ctx context.Context, d pdpb.Descriptor, req *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	trace := stage.From(ctx)
	defer trace.Enter(stage.Other)
	if leader, local := c.Leader(&d); !local {
		trace.Route(uint64(d.ID), uint64(leader))
		trace.Enter(stage.Forward)
		buffer := scratch.Get(1 + regionpb.WriteRequestSize(req))
		defer scratch.Put(buffer)
		payload, decode := (*buffer)[:0], regionpb.DecodeWriteResponse
		if trace != nil {
			payload = append(payload, regionpb.TimedWrite)
			decode = func(data []byte) (*pb.TxnResponse, error) { return decodeTimedWrite(trace, data) }
		}
		payload, err := regionpb.AppendWriteRequest(payload, req)
		if err != nil {
			return nil, err
		}
		return forward(ctx, c, &d, call{to: leader, method: rpcid.Write, payload: payload}, decode)
	}
	trace.Route(uint64(d.ID), uint64(c.cfg.Self))
	trace.Enter(stage.Queue)
	ch := c.writeResults.Get().(chan result[*pb.TxnResponse])
	c.cfg.Local.Write(ctx, req, func(resp *pb.TxnResponse, err error) { ch <- result[*pb.TxnResponse]{resp, err} })
	select {
	case r := <-ch:
		c.writeResults.Put(ch)
		return r.value, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func decodeTimedWrite(trace *stage.Trace, data []byte) (*pb.TxnResponse, error) {
	times, data, err := regionpb.DecodeStageTimes(data)
	if err != nil {
		return nil, err
	}
	trace.Forwarded(times)
	return regionpb.DecodeWriteResponse(data)
}

const quickRedirect = 500 * time.Millisecond

type call struct {
	to      raftid.StoreID // 0 if no leader is known
	method  uint8
	payload []byte
	expired <-chan struct{}
}

func (c *Client) send(ctx context.Context, q call) ([]byte, error) {
	if q.to == 0 {
		return nil, regionpb.ErrorOf(regionpb.NotLeader)
	}
	if q.method == rpcid.Read || q.method == rpcid.ReadBatch {
		budget.From(ctx).EndTurn()
		defer stage.Begin(ctx, stage.RemoteRead).End()
	}
	return c.cfg.Network.Call(ctx, q.expired, q.to, q.method, q.payload)
}

// forward sends a request to a region's presumed leader. It follows one redirect at once, so that a
// missing or stale hint costs a round trip and not the caller's backoff. A slow refusal goes to the caller, which may
// restart the request's timeout.
func forward[T any](ctx context.Context, c *Client, d *pdpb.Descriptor, q call, decode func([]byte) (T, error)) (resp T, err error) {
	for sent, redirected := time.Now(), false; ; redirected = true {
		data, err := c.send(ctx, q)
		if err != nil {
			return resp, err
		}
		if resp, err = decode(data); err == nil {
			return resp, nil
		}
		c.observe(d, err)
		// Locks and prepares belong to a leader's term, so their coordinator must hear of the change.
		re, ok := errors.AsType[*regionpb.Error](err)
		if redirected || q.method != rpcid.Write || !ok || re.Code != regionpb.NotLeader || !votes(d, re.Leader) || !c.reachable(re.Leader) ||
			time.Since(sent) > quickRedirect {
			return resp, err
		}
		q.to = re.Leader
		stage.From(ctx).Route(uint64(d.ID), uint64(q.to))
	}
}

// await starts a local request and waits for its reply.
func await[T any](ctx context.Context, start func(reply func(T, error))) (resp T, err error) {
	ch := make(chan result[T], 1)
	start(func(value T, err error) { ch <- result[T]{value, err} })
	select {
	case r := <-ch:
		return r.value, r.err
	case <-ctx.Done():
		return resp, ctx.Err()
	}
}
