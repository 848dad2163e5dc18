package gateway

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/gateway/admission"
)

// streamRate makes a RangeStream pay for each chunk. The stream waits before it reads a chunk, when it holds no memory.
type streamRate struct {
	s   *Server
	req *pb.RangeRequest
	// exempt is for Braid's own tools.
	exempt bool
	turn   *slot // while a chunk that has a rate is being read
}

// await waits until the next chunk may be read. Once a stream has begun, its client would have to start over after a
// refusal, so later chunks are releases.
func (m *streamRate) await(ctx context.Context, place *slot, begun bool) error {
	if m.exempt {
		return nil
	}
	turn := &slot{Request: admission.Request{Release: begun}}
	flow := m.s.applyLimits(m.req, turn)
	if !begun {
		place.flow = flow
		place.Weight = turn.Weight
	}
	if turn.Bill == nil {
		return nil
	}
	if !begun { // a token may expire during a stream
		if err := m.s.cfg.Limiter.Permit(ctx); err != nil {
			return err
		}
	}
	err := m.s.limits.enter(ctx, flow, turn)
	place.waited += turn.waited
	if err == nil {
		m.turn = turn
	}
	return err
}

// count charges a chunk that has been read.
func (m *streamRate) count(chunk *pb.RangeResponse) {
	m.s.observeUnits(m.req, chunk)
	if m.exempt || !m.s.limited() {
		return
	}
	m.s.cfg.Limiter.Done(m.req.Key, nil, chunk)
	if m.turn != nil {
		measure(m.s.cfg.Limiter, m.turn.Bill, m.req, chunk)
	}
}

// settle ends the current turn, if there is one.
func (m *streamRate) settle() {
	if m.turn != nil {
		m.s.limits.gate.Leave(&m.turn.Request, false)
		m.turn = nil
	}
}

// pace wraps the function that sends a chunk.
func (m *streamRate) pace(ctx context.Context, place *slot, send func(*pb.RangeResponse) error) func(*pb.RangeResponse) error {
	return func(chunk *pb.RangeResponse) error {
		m.count(chunk)
		if m.req.SortTarget != pb.RangeRequest_KEY {
			return send(chunk) // the whole range has been read, and waiting would only hold its memory
		}
		m.settle()
		last := chunk.Header != nil
		if err := send(chunk); err != nil || last {
			return err
		}
		return m.await(ctx, place, true)
	}
}
