package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
)

const (
	// requestTimeout is far above the servers' own, so that errors are theirs.
	requestTimeout = 30 * time.Second

	floodPrefix, bystanderPrefix, leasePrefix = "/registry/flood/", "/registry/bystander/", "/registry/leases/"
	smallValue                                = 256
)

// request is one kind of call.
type request struct {
	name  string
	write bool
	send  func(context.Context, *grpc.ClientConn) error
}

func (r request) do(ctx context.Context, conn *grpc.ClientConn) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return r.send(ctx, conn)
}

func key(prefix string, n int) []byte { return fmt.Appendf(nil, "%s%07d", prefix, n) }

// noise is the source of values, which compression must not shrink.
var noise = func() []byte {
	b := make([]byte, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}()

func value(size int) []byte { return noise[rand.IntN(len(noise)-size):][:size] }

func puts(prefix string, keys, valueBytes int) request {
	return request{"put", true, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: key(prefix, rand.IntN(keys)), Value: value(valueBytes)})
		return err
	}}
}

func gets(prefix string, keys, valueBytes int) request {
	return request{"get", false, func(ctx context.Context, conn *grpc.ClientConn) error {
		return read(ctx, conn, &pb.RangeRequest{Key: key(prefix, rand.IntN(keys))}, valueBytes)
	}}
}

func lists(prefix string, keys, valueBytes int) request {
	r := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}
	return request{"list", false, func(ctx context.Context, conn *grpc.ClientConn) error { return read(ctx, conn, r, keys*valueBytes) }}
}

// read checks only the size of the response, because decoding a large one costs as much as serving it.
func read(ctx context.Context, conn *grpc.ClientConn, r *pb.RangeRequest, bytesMin int) error {
	var size int
	if err := conn.Invoke(ctx, pb.KV_Range_FullMethodName, r, &size, grpc.ForceCodecV2(sizeCodec{encoding.GetCodecV2(proto.Name)})); err != nil {
		return err
	}
	if size < bytesMin {
		return fmt.Errorf("the response has fewer than %d bytes", bytesMin)
	}
	return nil
}

// sizeCodec decodes a message into its length.
type sizeCodec struct{ encoding.CodecV2 }

func (sizeCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*int) = data.Len()
	return nil
}
