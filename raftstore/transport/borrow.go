package transport

import (
	"google.golang.org/grpc/mem"

	"braid/internal/cursor"
)

// borrower receives the messages of one stream without copying them out of gRPC's buffers.
type borrower struct {
	buffers mem.BufferSlice
	pieces  [][]byte
}

// receiveEach passes messages to use until that or the stream fails. use must copy whatever it keeps, because gRPC
// reuses the buffers.
func receiveEach(s messageStream, use func(cursor.Pieces) error) error {
	b := new(borrower)
	for {
		err := s.RecvMsg(b)
		if err == nil {
			err = use(cursor.NewPieces(b.pieces...))
		}
		b.release()
		if err != nil {
			return err
		}
	}
}

// hold is called by the codec.
func (b *borrower) hold(message mem.BufferSlice) {
	message.Ref()
	b.buffers = append(b.buffers, message...)
	for _, buffer := range message {
		b.pieces = append(b.pieces, buffer.ReadOnlyData())
	}
}

func (b *borrower) release() {
	b.buffers.Free()
	clear(b.buffers)
	clear(b.pieces)
	b.buffers, b.pieces = b.buffers[:0], b.pieces[:0]
}
