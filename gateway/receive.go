package gateway

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"braid/internal/budget"
)

// wireStream is the part of gRPC's transport stream that reads messages. gRPC has no hook between a message's length
// and its body, where admission belongs, so the gateway reads both itself. These methods are not a documented API,
// so checkGRPC tries them at the start.
type wireStream interface {
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
	RecvCompress() string
}

// messageHeaderBytes is the size of the compression flag and the length that precede a gRPC message.
const messageHeaderBytes = 5

func wireStreamOf(ctx context.Context) (wireStream, error) {
	stream := grpc.ServerTransportStreamFromContext(ctx)
	wire, ok := stream.(wireStream)
	if !ok {
		return nil, status.Errorf(codes.Internal, "braid: gRPC's %T lacks the methods ReadMessageHeader, Read and RecvCompress, or has changed them", stream)
	}
	return wire, nil
}

// receiver reads the requests of one gRPC call, with the checks and errors of gRPC's RecvMsg.
type receiver struct {
	s      *Server
	ctx    context.Context
	single bool          // the client must send exactly one request
	unary  bool          // and is served without waiting for the end of its stream
	upload *upload       // of the last request
	size   int           // of the last request, decompressed
	waited time.Duration // for memory
	header [messageHeaderBytes]byte
}

// receive reads one request. Its memory stays charged until release.
func (r *receiver) receive(m any) error {
	wire, err := wireStreamOf(r.ctx)
	if err != nil {
		return err
	}
	switch err := wire.ReadMessageHeader(r.header[:]); {
	case err == io.EOF && r.single:
		return status.Error(codes.Internal, "cardinality violation: received no request message from non-client-streaming RPC")
	case err == io.EOF:
		return err
	case err != nil:
		return receiveError(err)
	}
	err = r.readMessage(wire, m)
	if err == nil && r.single && !r.unary {
		if err = wire.ReadMessageHeader(r.header[:]); err == nil {
			err = status.Error(codes.Internal, "cardinality violation: received multiple request messages for non-client-streaming RPC")
		} else if err == io.EOF {
			err = nil
		}
	}
	r.upload.arrived(err == nil)
	return receiveError(err)
}

func (r *receiver) release() {
	r.upload.release()
	r.upload = nil
}

func (r *receiver) readMessage(wire wireStream, m any) error {
	size, limit := int(binary.BigEndian.Uint32(r.header[1:])), r.s.messageBytesMax()
	if size > limit {
		return status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", size, limit)
	}
	var compressor encoding.Compressor
	cost := size
	if format := r.header[0]; format > 1 {
		return status.Errorf(codes.Internal, "grpc: received unexpected payload format %d", format)
	} else if format == 1 {
		if compressor, cost = encoding.GetCompressor(wire.RecvCompress()), limit; compressor == nil {
			return status.Error(codes.Internal, "grpc: compressed flag set with identity or empty encoding")
		}
	}
	data, err := r.readBody(wire, size, cost)
	defer data.Free()
	if err != nil {
		return err
	}
	if compressor != nil {
		if data, err = r.decompress(compressor, data, size); err != nil {
			return err
		}
		defer data.Free()
	}
	r.size = data.Len()
	if err := r.s.codec.Unmarshal(data, m); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

// readBody reads the beginning of a large message before its admission, so that a sender which only declares one
// takes no memory and no place in the queue. The caller frees the result, also after an error.
func (r *receiver) readBody(wire wireStream, size, cost int) (mem.BufferSlice, error) {
	if size <= budget.SmallBytes {
		return wire.Read(size)
	}
	first, err := wire.Read(smallMessageBytes)
	if err == nil {
		err = r.admit(size, cost)
	}
	if err != nil {
		return first, err
	}
	rest, err := wire.Read(size - smallMessageBytes)
	return append(first, rest...), err
}

func (r *receiver) admit(size, cost int) (err error) {
	// What comes through the pipe was admitted as a JSON or lock request, and must not wait for itself.
	if from := r.s.trafficOf(r.ctx); r.upload == nil && from.conn != nil && from.json == nil {
		began := time.Now()
		r.upload, err = r.s.beginUpload(r.ctx, from, int64(size), int64(cost))
		r.waited = time.Since(began)
	}
	return err
}

func (r *receiver) decompress(c encoding.Compressor, data mem.BufferSlice, size int) (mem.BufferSlice, error) {
	in := data.Reader()
	defer in.Close()
	failed := func(err error) error {
		return status.Errorf(codes.Internal, "grpc: failed to decompress the message: %v", err)
	}
	plain, err := c.Decompress(in)
	if err != nil {
		return nil, failed(err)
	}
	limit := r.s.messageBytesMax()
	out, err := mem.ReadAll(io.LimitReader(plain, budget.SmallBytes), mem.DefaultBufferPool())
	if err == nil && out.Len() == budget.SmallBytes {
		if err := r.admit(size, limit); err != nil {
			out.Free()
			return nil, err
		}
		var rest mem.BufferSlice
		rest, err = mem.ReadAll(io.LimitReader(plain, int64(limit+1-out.Len())), mem.DefaultBufferPool())
		out = append(out, rest...)
	}
	switch {
	case err != nil:
		err = failed(err)
	case out.Len() > limit:
		err = status.Errorf(codes.ResourceExhausted, "grpc: received message after decompression larger than max %d", limit)
	default:
		if r.upload != nil {
			r.upload.hold.Resize(int64(out.Len()))
		}
		return out, nil
	}
	out.Free()
	return nil, err
}

// receiveError gives a status to an error of the transport.
func receiveError(err error) error {
	if _, ok := status.FromError(err); ok || errors.Is(err, rpctypes.ErrTooManyRequests) {
		return err
	}
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return status.FromContextError(err).Err()
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return status.Error(codes.Internal, io.ErrUnexpectedEOF.Error())
	}
	return status.Error(codes.Unavailable, err.Error())
}

// messageBytesMax bounds one gRPC request.
func (s *Server) messageBytesMax() int { return s.cfg.MaxRequestBytes + grpcOverheadBytes }
