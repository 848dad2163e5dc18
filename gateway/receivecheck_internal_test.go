package gateway

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
)

// documentedStream has only the methods that gRPC promises.
type documentedStream struct{ grpc.ServerTransportStream }

type skippedHeader struct {
	grpc.ServerTransportStream
	wireStream
}

func (skippedHeader) ReadMessageHeader([]byte) error { return nil }

type emptyRead struct {
	grpc.ServerTransportStream
	wireStream
}

func (emptyRead) Read(int) (mem.BufferSlice, error) { return nil, nil }

type streamWithContext struct {
	grpc.ServerStream
	ctx context.Context
}

func (s streamWithContext) Context() context.Context { return s.ctx }

func TestStartFailsWithAnIncompatibleGRPC(t *testing.T) {
	linked := checkGRPC
	t.Cleanup(func() { checkGRPC = linked })
	if err := linked(); err != nil {
		t.Fatal(err)
	}
	type stream = grpc.ServerTransportStream
	for cause, change := range map[string]func(stream) stream{
		"lacks the methods": func(s stream) stream { return documentedStream{s} },
		"announced 0 bytes": func(s stream) stream { return skippedHeader{s, s.(wireStream)} },
		"other bytes":       func(s stream) stream { return emptyRead{s, s.(wireStream)} },
	} {
		upgraded := grpc.StreamInterceptor(func(srv any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			changed := change(grpc.ServerTransportStreamFromContext(ss.Context()))
			return handler(srv, streamWithContext{ss, grpc.NewContextWithServerTransportStream(ss.Context(), changed)})
		})
		checkGRPC = func() error { return probeWireStream(upgraded) }
		_, err := New(Config{})
		for _, want := range []string{cause, "google.golang.org/grpc " + grpc.Version, "go.mod"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
	}
}
