package peercall

import (
	"context"
	"fmt"
	"sync"
	"time"

	"braid/internal/raftid"
	"braid/raftstore/transport"
)

// Method is a call between stores.
type Method[Req, Resp any] struct {
	ID       transport.Method // from package rpcid
	Request  Codec[Req]
	Response Codec[Resp]
	// Timeout bounds each call, unless it is zero.
	Timeout time.Duration
	// Limit is optional and applies to Handle. Local calls count too, because a handler can outlast its call.
	Limit *Limit
}

// Handle serves each request on a goroutine. Its context ends with the call or when the store stops.
func (m *Method[Req, Resp]) Handle(e *Endpoint, serve func(context.Context, Req) (Resp, error)) {
	m.handle(e, func(ctx context.Context, _ raftid.StoreID, req Req, reply func(Resp, error)) {
		if m.Limit != nil && !e.acquire(m.Limit) {
			var none Resp
			reply(none, fmt.Errorf("too many %s requests", m.Limit.Name))
			return
		}
		e.Tasks.Go(func(running context.Context) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			defer context.AfterFunc(running, cancel)()
			resp, err := serve(ctx, req)
			if m.Limit != nil {
				e.release(m.Limit)
			}
			reply(resp, err)
		})
	})
}

// HandleInline serves requests on the transport's goroutine. serve must not block, and must arrange for one reply.
func (m *Method[Req, Resp]) HandleInline(e *Endpoint, serve func(from raftid.StoreID, req Req, reply func(Resp, error))) {
	m.handle(e, func(_ context.Context, from raftid.StoreID, req Req, reply func(Resp, error)) {
		serve(from, req, reply)
	})
}

func (m *Method[Req, Resp]) handle(e *Endpoint, serve func(context.Context, raftid.StoreID, Req, func(Resp, error))) {
	e.HandleCall(m.ID, func(ctx context.Context, from raftid.StoreID, payload []byte, reply func([]byte, error)) {
		req, err := m.Request.Decode(payload)
		if err != nil {
			reply(nil, err)
			return
		}
		serve(ctx, from, req, func(resp Resp, err error) {
			if err != nil {
				reply(nil, err)
			} else {
				reply(m.Response.Encode(resp))
			}
		})
	})
}

// Call sends a request to a store, which may be the local one, and waits for the response.
func (m *Method[Req, Resp]) Call(ctx context.Context, e *Endpoint, to raftid.StoreID, req Req) (resp Resp, err error) {
	if m.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, m.Timeout)
		defer cancel()
	}
	data, err := m.Request.Encode(req)
	if err != nil {
		return resp, err
	}
	if data, err = e.Call(ctx, to, m.ID, data); err != nil {
		return resp, err
	}
	return m.Response.Decode(data)
}

// CallAll sends one request to several stores; see CallEach.
func (m *Method[Req, Resp]) CallAll(ctx context.Context, e *Endpoint, to []raftid.StoreID, req Req) (map[raftid.StoreID]Resp, map[raftid.StoreID]error) {
	requests := make(map[raftid.StoreID]Req, len(to))
	for _, id := range to {
		requests[id] = req
	}
	return m.CallEach(ctx, e, requests)
}

// CallEach calls stores concurrently and waits for all. Each store has a response or a failure.
func (m *Method[Req, Resp]) CallEach(ctx context.Context, e *Endpoint, requests map[raftid.StoreID]Req) (responses map[raftid.StoreID]Resp, failures map[raftid.StoreID]error) {
	responses, failures = map[raftid.StoreID]Resp{}, map[raftid.StoreID]error{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for to, req := range requests {
		wg.Go(func() {
			resp, err := m.Call(ctx, e, to, req)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failures[to] = err
			} else {
				responses[to] = resp
			}
		})
	}
	wg.Wait()
	return responses, failures
}
