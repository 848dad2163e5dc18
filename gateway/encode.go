package gateway

import (
	"fmt"
	"runtime"
	"slices"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// pieceBytes is the size above which a part of a huge response is encoded field by field.
const pieceBytes = 1 << 20

// piecesPerYield are encoded between yields, so that small requests need not wait for Go's preemption.
const piecesPerYield = 4

// hugeMessage is an encodedMessage in several pieces.
type hugeMessage struct {
	sent   *encodedMessage // counts the chunks, and holds no data
	pieces *[][]byte
}

// encodeHuge is encode for a response that may be consumed. overhead is MemoryLimits.SendOverhead.
func (t *transfer) encodeHuge(m proto.Message, size int, overhead float64) (hugeMessage, error) {
	pieces, err := encodeConsuming(m, size)
	if err != nil {
		t.end()
		return hugeMessage{}, fmt.Errorf("gateway: failed to encode a response: %w", err)
	}
	e := hugeMessage{&encodedMessage{transfer: t}, &pieces}
	t.size = int64(size)
	t.overhead.Store(int64(overhead * float64(size)))
	t.hold.Resize(t.size + t.overhead.Load())
	t.traffic.progress()
	runtime.AddCleanup(e.sent, (*transfer).end, t)
	return e, nil
}

// buffers hands the pieces over, so that each is freed when it has been sent.
func (e hugeMessage) buffers() (chunks mem.BufferSlice) {
	for _, piece := range *e.pieces {
		for chunk := range slices.Chunk(piece, chunkBytes) {
			if !mem.IsBelowBufferPoolingThreshold(cap(chunk)) { // gRPC does not return the others
				e.sent.unsent.Add(1)
			}
			chunks = append(chunks, mem.NewBuffer(&chunk, e.sent))
		}
	}
	*e.pieces = nil
	return chunks
}

// encodeConsuming encodes a response in pieces, and drops each list element once it is encoded. The response then
// exists only once at any time, and Go's GC can keep to its memory limit, which one huge allocation would overshoot.
// It must directly follow the proto.Size that returned size, and nobody else may use m's large lists.
func encodeConsuming(m proto.Message, size int) ([][]byte, error) {
	var e pieceEncoder
	if err := e.message(m.ProtoReflect()); err != nil {
		return nil, err
	}
	pieces, encoded := append(e.pieces, e.last), 0
	for _, p := range pieces {
		encoded += len(p)
	}
	if encoded != size {
		return nil, fmt.Errorf("encoded %d bytes instead of %d", encoded, size)
	}
	return pieces, nil
}

type pieceEncoder struct {
	pieces [][]byte
	last   []byte
}

var cachedSizes = proto.MarshalOptions{UseCachedSize: true}

// reserve makes room for n bytes in the last piece.
func (e *pieceEncoder) reserve(n int) {
	if cap(e.last)-len(e.last) < n {
		if len(e.pieces)%piecesPerYield == piecesPerYield-1 {
			runtime.Gosched()
		}
		e.pieces, e.last = append(e.pieces, e.last), make([]byte, 0, pieceCapacity(n))
	}
}

// pieceCapacity returns a multiple of n, so that little of a piece stays unused, even when Go rounds it up to pages.
func pieceCapacity(n int) int { return n * max(chunkBytes/n, min(pieceBytes/2/n, 8), 1) }

func (e *pieceEncoder) message(m protoreflect.Message) (err error) {
	fields := m.Descriptor().Fields()
	for i := 0; i < fields.Len() && err == nil; i++ {
		switch f := fields.Get(i); {
		case !m.Has(f):
		case f.Kind() != protoreflect.MessageKind || f.IsMap():
			alone := m.New()
			alone.Set(f, m.Get(f))
			e.reserve(proto.Size(alone.Interface()))
			e.last, err = cachedSizes.MarshalAppend(e.last, alone.Interface())
		case f.IsList():
			err = e.list(f, m.Get(f).List())
		default:
			err = e.field(f, m.Get(f).Message())
		}
	}
	e.last = append(e.last, m.GetUnknown()...)
	return err
}

func (e *pieceEncoder) list(f protoreflect.FieldDescriptor, list protoreflect.List) error {
	empty := list.NewElement()
	for i := range list.Len() {
		if err := e.field(f, list.Get(i).Message()); err != nil {
			return err
		}
		if list.Len() > 1 { // the operations of a transaction may share the result for one key
			list.Set(i, empty)
		}
	}
	return nil
}

func (e *pieceEncoder) field(f protoreflect.FieldDescriptor, m protoreflect.Message) (err error) {
	size := cachedSizes.Size(m.Interface())
	inline := size
	if size > pieceBytes {
		inline = 0
	}
	e.reserve(protowire.SizeTag(f.Number()) + protowire.SizeBytes(size) - size + inline)
	e.last = protowire.AppendVarint(protowire.AppendTag(e.last, f.Number(), protowire.BytesType), uint64(size))
	if size > pieceBytes {
		return e.message(m)
	}
	e.last, err = cachedSizes.MarshalAppend(e.last, m.Interface())
	return err
}
