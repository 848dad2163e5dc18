package gateway

import (
	"context"
	"strings"

	grpcprom "github.com/grpc-ecosystem/go-grpc-middleware/providers/prometheus"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// rpcCounters are the counters that a grpcprom.ServerMetrics has, by full method. The library finds them by their
// labels four times for each request and once for each message of a stream, which was a fiftieth of the CPU of a put.
type rpcCounters map[string]*methodCounters

type methodCounters struct {
	started, received, sent prometheus.Counter
	handled                 map[codes.Code]prometheus.Counter
}

func (m *methodCounters) complete() bool {
	return m.started != nil && m.received != nil && m.sent != nil && m.handled[codes.OK] != nil
}

// find takes the counters of metrics that are initialised.
func (r rpcCounters) find(metrics *grpcprom.ServerMetrics) {
	code := make(map[string]codes.Code)
	for c := codes.OK; c <= codes.Unauthenticated; c++ {
		code[c.String()] = c
	}
	ch := make(chan prometheus.Metric)
	go func() {
		defer close(ch)
		metrics.Collect(ch)
	}()
	for x := range ch {
		c, ok := x.(prometheus.Counter)
		var d dto.Metric
		if !ok || x.Write(&d) != nil {
			continue
		}
		label := make(map[string]string)
		for _, l := range d.GetLabel() {
			label[l.GetName()] = l.GetValue()
		}
		name := "/" + label["grpc_service"] + "/" + label["grpc_method"]
		m := r[name]
		if m == nil {
			m = &methodCounters{handled: make(map[codes.Code]prometheus.Counter)}
			r[name] = m
		}
		switch desc := x.Desc().String(); {
		case strings.Contains(desc, `"grpc_server_started_total"`):
			m.started = c
		case strings.Contains(desc, `"grpc_server_msg_received_total"`):
			m.received = c
		case strings.Contains(desc, `"grpc_server_msg_sent_total"`):
			m.sent = c
		case strings.Contains(desc, `"grpc_server_handled_total"`):
			m.handled[code[label["grpc_code"]]] = c
		}
	}
}

// get returns the counters of a method, nil when they are not all known.
func (r rpcCounters) get(method string) *methodCounters {
	if m := r[method]; m != nil && m.complete() {
		return m
	}
	return nil
}

func (m *methodCounters) end(err error) {
	code := codes.OK
	if err != nil {
		code = grpcprom.FromError(err).Code()
	}
	if c := m.handled[code]; c != nil {
		c.Inc()
	}
}

// unary counts what next serves as the library's interceptor does, which gets the requests of methods that are
// not known. Two interceptors in a chain would cost a request two allocations more.
func (r rpcCounters) unary(library, next grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		m := r.get(info.FullMethod)
		if m == nil {
			return library(ctx, req, info, func(ctx context.Context, req any) (any, error) { return next(ctx, req, info, handler) })
		}
		m.started.Inc()
		m.received.Inc()
		resp, err := next(ctx, req, info, handler)
		m.sent.Inc()
		m.end(err)
		return resp, err
	}
}

// stream does the same for streams.
func (r rpcCounters) stream(library grpc.StreamServerInterceptor) grpc.StreamServerInterceptor {
	return func(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		m := r.get(info.FullMethod)
		if m == nil {
			return library(srv, ss, info, handler)
		}
		m.started.Inc()
		err := handler(srv, &countedStream{ServerStream: ss, m: m})
		m.end(err)
		return err
	}
}

type countedStream struct {
	grpc.ServerStream
	m *methodCounters
}

func (s *countedStream) SendMsg(m any) error {
	s.m.sent.Inc()
	return s.ServerStream.SendMsg(m)
}

func (s *countedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	s.m.received.Inc()
	return err
}
