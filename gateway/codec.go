package gateway

import (
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // the codec that is wrapped
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// countingCodec is gRPC's own protobuf codec that also counts bytes, and takes responses that are
// encoded already.
type countingCodec struct {
	inner encoding.CodecV2
	m     *metrics
}

func newCountingCodec(m *metrics) countingCodec {
	return countingCodec{inner: encoding.GetCodecV2("proto"), m: m}
}

func (c countingCodec) Marshal(v any) (mem.BufferSlice, error) {
	var data mem.BufferSlice
	var err error
	switch e := v.(type) {
	case *encodedWatch:
		data = e.buffers()
	case hugeMessage:
		data = e.buffers()
	case *encodedMessage:
		data = e.buffers()
	case proto.Message:
		data, err = marshalPooled(e)
	default:
		data, err = c.inner.Marshal(v)
	}
	c.m.sentBytes.Add(float64(data.Len()))
	return data, err
}

func (c countingCodec) Unmarshal(data mem.BufferSlice, v any) error {
	c.m.receivedBytes.Add(float64(data.Len()))
	return c.inner.Unmarshal(data, v)
}

func (c countingCodec) Name() string { return c.inner.Name() }

// responseBuffers are at most half as large again as their contents. gRPC's flow control counts only the contents, and
// its own pool rounds just over 1 KiB up to 4, so a client that did not read would hold four times its window.
var responseBuffers = mem.NewTieredBufferPool(3<<9, 2<<10, 3<<10, 4<<10, 6<<10, 8<<10, 12<<10, 16<<10, 24<<10, smallMessageBytes)

func marshalPooled(m proto.Message) (mem.BufferSlice, error) {
	size := proto.Size(m)
	if mem.IsBelowBufferPoolingThreshold(size) || size > smallMessageBytes {
		data, err := cachedSizes.Marshal(m)
		return mem.BufferSlice{mem.SliceBuffer(data)}, err
	}
	buf := responseBuffers.Get(size)
	if _, err := cachedSizes.MarshalAppend((*buf)[:0], m); err != nil {
		responseBuffers.Put(buf)
		return nil, err
	}
	return mem.BufferSlice{mem.NewBuffer(buf, responseBuffers)}, nil
}
