package peercall

import (
	"bytes"

	"google.golang.org/protobuf/proto"

	"braid/pd/pdpb"
)

// Codec is the encoding of a request or response. A released encoding must not change.
type Codec[T any] struct {
	Encode func(T) ([]byte, error)
	Decode func([]byte) (T, error)
}

// message is a pointer to the generated struct T.
type message[T any] interface {
	*T
	proto.Message
}

// Proto encodes the Protocol Buffers message T.
func Proto[T any, M message[T]]() Codec[M] {
	return Codec[M]{
		Encode: func(m M) ([]byte, error) { return proto.Marshal(m) },
		Decode: func(data []byte) (M, error) {
			m := M(new(T))
			return m, proto.Unmarshal(data, m)
		},
	}
}

// Binary uses the encoding of package pdpb. Trailing bytes are an error.
func Binary[T any](appendTo func([]byte, T) []byte, read func(*pdpb.Dec) T) Codec[T] {
	return Codec[T]{
		Encode: func(v T) ([]byte, error) { return appendTo(nil, v), nil },
		Decode: func(data []byte) (T, error) {
			d := pdpb.NewDec(data)
			v := read(d)
			return v, d.Done()
		},
	}
}

// Bytes passes on a payload that another package encodes.
func Bytes() Codec[[]byte] {
	return Codec[[]byte]{
		Encode: func(data []byte) ([]byte, error) { return data, nil },
		Decode: func(data []byte) ([]byte, error) { return bytes.Clone(data), nil },
	}
}

// None is a request or response without content.
type None struct{}

// Empty sends no payload and ignores any, so that a later release can add one.
func Empty() Codec[None] {
	return Codec[None]{
		Encode: func(None) ([]byte, error) { return nil, nil },
		Decode: func([]byte) (None, error) { return None{}, nil },
	}
}
