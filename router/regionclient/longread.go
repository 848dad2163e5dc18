package regionclient

import (
	"context"
	"errors"
	"time"

	"braid/internal/backoff"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/region/regionpb"
	"braid/router"
)

// A count or a filtered range may walk millions of keys for one response. Timeouts must end only the wait for a
// replica that is not resolved through the read point. A probe, which reads one key at that point, tells the two apart.

// mayTakeLong leaves out lookups of lease records. Each retry of a blocked revocation makes one, and would otherwise
// never time out.
func mayTakeLong(req *regionpb.ReadRequest) bool {
	return !req.IsLookup() && !(req.Leases && len(req.Of) > 0)
}

func probeOf(req *regionpb.ReadRequest) *regionpb.ReadRequest {
	return &regionpb.ReadRequest{Region: req.Region, Epoch: req.Epoch, Cut: req.Cut, Span: mvcc.Key(req.Span.Start), KeysOnly: true}
}

// readLocal reads the local replica, and waits for it to be resolved if wait is set.
func (c *Client) readLocal(ctx context.Context, req *regionpb.ReadRequest, wait waiter) (resp *regionpb.ReadResponse, err error) {
	long := mayTakeLong(req)
	switch {
	case !long && wait != nil:
		return wait(ctx, req)
	case !long:
		return c.cfg.Local.TryRead(req)
	case ctx.Err() != nil:
		return nil, ctx.Err()
	}
	cancelable := *req
	cancelable.Done = ctx.Done()
	try := func() error {
		resp, err = c.cfg.Local.TryRead(&cancelable)
		if errors.Is(err, errAbandoned) {
			err = ctx.Err()
		}
		return err
	}
	if err = router.Work(ctx, try); wait != nil && errors.Is(err, errNotComplete) {
		if _, err = wait(ctx, probeOf(req)); err == nil {
			err = router.Work(ctx, try)
		}
	}
	return resp, err
}

// callLong is callReplica for a read that may take long. It waits for as long as the replica responds to probes.
func (c *Client) callLong(ctx context.Context, q call, req *regionpb.ReadRequest, timeout time.Duration) ([]byte, error) {
	calls, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(timeout/2, func() {
		probe := call{to: q.to, method: rpcid.Read, payload: regionpb.AppendReadRequest(nil, probeOf(req))}
		for patience := timeout / 2; ; patience = 4 * timeout {
			data, err := c.callReplica(calls, probe, patience)
			if err == nil {
				_, err = regionpb.DecodeReadResponse(data)
			}
			if err == nil {
				router.Progress(ctx)
				err = backoff.Sleep(calls, readTimeout)
			}
			if err != nil {
				cancel(errSlow)
				return
			}
		}
	})
	defer timer.Stop()
	data, err := c.send(calls, q)
	if err != nil && errors.Is(context.Cause(calls), errSlow) {
		return nil, errSlow
	}
	return data, err
}
