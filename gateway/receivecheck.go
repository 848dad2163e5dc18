package gateway

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
)

// probeTimeout ends a probe whose reads block. It is long, so that a busy machine can still start.
const probeTimeout = time.Minute

// checkGRPC fails if wireStream does not work with the linked gRPC, which a program that embeds Braid may have upgraded.
var checkGRPC = sync.OnceValue(func() error { return probeWireStream() })

// probeWireStream makes one call to a server in memory. The stream's type is internal to gRPC, so only a call reveals it.
func probeWireStream(opts ...grpc.ServerOption) error {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	request := &pb.RangeRequest{Key: []byte("probe")}
	server := grpc.NewServer(append(opts, grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if err := expectMessage(stream.Context(), request); err != nil {
			return err
		}
		return stream.SendMsg(&pb.RangeResponse{})
	}))...)
	listener := bufconn.Listen(4 << 10)
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	conn, err := grpc.NewClient("passthrough:///probe", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	if err == nil {
		_, err = pb.NewKVClient(conn).Range(ctx, request, grpc.WaitForReady(true))
		err = errors.Join(err, conn.Close())
	}
	server.Stop()
	if err = errors.Join(err, <-served); err != nil {
		return fmt.Errorf("this program links google.golang.org/grpc %s, with which Braid cannot read requests; build it with the version in Braid's go.mod: %w",
			grpc.Version, err)
	}
	return nil
}

// expectMessage reads a call's first message through wireStream, and compares it.
func expectMessage(ctx context.Context, want proto.Message) error {
	wire, err := wireStreamOf(ctx)
	if err != nil {
		return err
	}
	encoded, err := proto.Marshal(want)
	if err != nil {
		return err
	}
	var header [messageHeaderBytes]byte
	if err := wire.ReadMessageHeader(header[:]); err != nil {
		return err
	}
	if size := binary.BigEndian.Uint32(header[1:]); int(size) != len(encoded) {
		return fmt.Errorf("ReadMessageHeader announced %d bytes instead of %d", size, len(encoded))
	}
	data, err := wire.Read(len(encoded))
	defer data.Free()
	if err == nil && !bytes.Equal(data.Materialize(), encoded) {
		return errors.New("the stream's Read returned other bytes than were sent")
	}
	return err
}
