package gateway

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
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

type blockedRead struct {
	grpc.ServerTransportStream
	wireStream
}

func (b blockedRead) Read(int) (mem.BufferSlice, error) {
	ctx := b.ServerTransportStream.(interface{ Context() context.Context }).Context()
	<-ctx.Done()
	return nil, status.Error(codes.DeadlineExceeded, "blocked")
}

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
		"DeadlineExceeded":  func(s stream) stream { return blockedRead{s, s.(wireStream)} },
	} {
		upgraded := grpc.StreamInterceptor(func(srv any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			changed := change(grpc.ServerTransportStreamFromContext(ss.Context()))
			return handler(srv, streamWithContext{ss, grpc.NewContextWithServerTransportStream(ss.Context(), changed)})
		})
		checkGRPC = func() error { return probeWireStream(upgraded) }
		var err error
		synctest.Test(t, func(*testing.T) { _, err = New(Config{}) })
		for _, want := range []string{cause, "google.golang.org/grpc " + grpc.Version, "go.mod"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
	}
}
