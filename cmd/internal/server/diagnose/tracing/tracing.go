// Package tracing exports spans of client requests to an OpenTelemetry collector. It sets no global state, so
// embedded nodes do not affect each other or their program.
package tracing

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/internal/base/config"
)

// flushTimeout bounds how long an unreachable collector delays a shutdown.
const flushTimeout = 2 * time.Second

// Exporter sends spans in the background, and drops them when its queue is full.
type Exporter struct {
	provider *sdktrace.TracerProvider
	sender   *sender
}

// Start returns an exporter without waiting for the collector.
func Start(ctx context.Context, cfg *config.Config, log *zap.Logger) (*Exporter, error) {
	client, err := otlptracegrpc.New(ctx, otlptracegrpc.WithEndpoint(cfg.TracingAddress), otlptracegrpc.WithInsecure())
	if err != nil {
		return nil, fmt.Errorf("--distributed-tracing-address: %w", err)
	}
	s := &sender{SpanExporter: client, log: log.With(zap.String("address", cfg.TracingAddress))}
	s.running, s.abort = context.WithCancel(context.Background())
	service := []attribute.KeyValue{attribute.String("service.name", cfg.TracingServiceName)}
	if id := cfg.TracingInstanceID; id != "" {
		service = append(service, attribute.String("service.instance.id", id))
	}
	sampler := sdktrace.ParentBased(sdktrace.TraceIDRatioBased(float64(cfg.TracingSamplingRate) / config.SamplingRateMax))
	s.log.Info("distributed tracing enabled", zap.Int64("sampling-rate", cfg.TracingSamplingRate))
	return &Exporter{sender: s, provider: sdktrace.NewTracerProvider(
		sdktrace.WithSampler(sampler), sdktrace.WithResource(resource.NewSchemaless(service...)), sdktrace.WithBatcher(s),
	)}, nil
}

// ServerOption gives each call of a gRPC server a span, which continues the caller's W3C trace context.
func (e *Exporter) ServerOption() grpc.ServerOption {
	w3c := propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})
	return grpc.StatsHandler(otelgrpc.NewServerHandler(
		otelgrpc.WithTracerProvider(e.provider), otelgrpc.WithPropagators(w3c), otelgrpc.WithMeterProvider(noop.NewMeterProvider()),
	))
}

// Close sends the queued spans until ctx ends or flushTimeout has passed. Lost spans are logged and are no error.
func (e *Exporter) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	// With a deadline, Shutdown would return and leave the export running.
	context.AfterFunc(ctx, e.sender.abort)
	return e.provider.Shutdown(context.WithoutCancel(ctx))
}

// sender logs export failures, which the SDK would print to stderr as plain text, once for each outage.
type sender struct {
	sdktrace.SpanExporter
	log     *zap.Logger
	running context.Context
	abort   context.CancelFunc
	failing atomic.Bool
}

func (s *sender) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(s.running, cancel)
	defer stop()
	err := s.SpanExporter.ExportSpans(ctx, spans)
	switch failed := s.failing.Swap(err != nil); {
	case err != nil && !failed:
		s.log.Warn("failed to export traces; dropping spans", zap.Error(err))
	case err == nil && failed:
		s.log.Info("trace export resumed")
	}
	return nil
}
