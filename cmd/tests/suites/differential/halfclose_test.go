package main

import (
	"context"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// TestUnaryWithoutHalfClose sends unary requests on streams that stay open, as some gRPC clients and proxies do.
func TestUnaryWithoutHalfClose(t *testing.T) {
	setup, err := (&options{}).setup()
	if err != nil {
		t.Fatal(err)
	}
	for name, bin := range map[string]string{"etcd": setup.Etcd, "braid": setup.Braid} {
		t.Run(name, func(t *testing.T) {
			target, err := startTarget(t.Context(), name, bin, t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			defer func() {
				if err := target.close(); err != nil {
					t.Error(err)
				}
			}()
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			// A large request is admitted differently.
			for i, size := range []int{1, 1 << 20} {
				stream, err := target.conn().NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, pb.KV_Put_FullMethodName)
				if err == nil {
					err = stream.SendMsg(&pb.PutRequest{Key: []byte("k"), Value: slices.Repeat([]byte{1}, size)})
				}
				var resp pb.PutResponse
				if err == nil {
					err = stream.RecvMsg(&resp)
				}
				if err != nil || resp.Header.Revision != int64(i)+2 {
					t.Fatalf("putting %d bytes: %v, %v", size, &resp, err)
				}
			}
		})
	}
}
