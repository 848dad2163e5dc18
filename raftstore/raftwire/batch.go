package raftwire

import (
	"encoding/binary"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/cursor"
	"braid/internal/raftid"
)

// Kind says what an item of a batch is.
type Kind uint8

// The kinds of items.
const (
	KindMessage Kind = 1
	KindControl Kind = 2
)

// sharedBytesMin is the size from which a batch refers to an entry's data instead of copying it. Entries that were read
// from the WAL share their memory with up to this much between them, which a send queue does not count.
const sharedBytesMin = 4 << 10

// Builder makes a batch. The zero value is empty.
type Builder struct {
	own         []byte
	shared      []sharedData
	sharedBytes int
}

// sharedData is an entry's data, which belongs at an offset of Builder.own.
type sharedData struct {
	at   int
	data []byte
}

// Len returns the size of the batch, which is 0 without items.
func (w *Builder) Len() int { return len(w.own) + w.sharedBytes }

// AddMessage adds a message of a group. The data of its entries must never change.
func (w *Builder) AddMessage(group raftid.GroupID, m *raftpb.Message) {
	size := 64
	for _, e := range m.Entries {
		size += 32
		if len(e.Data) < sharedBytesMin {
			size += len(e.Data)
		}
	}
	start := w.begin(group, KindMessage, size)
	w.message(m)
	w.end(start)
}

// AddControl adds a message that Raft does not know; its fields are the caller's.
func (w *Builder) AddControl(group raftid.GroupID, fields ...uint64) {
	start := w.begin(group, KindControl, 0)
	for _, f := range fields {
		w.own = binary.AppendUvarint(w.own, f)
	}
	w.end(start)
}

// Take returns the pieces of the batch, and empties the builder.
func (w *Builder) Take() [][]byte {
	pieces, from := make([][]byte, 0, 2*len(w.shared)+1), 0
	for _, s := range w.shared {
		pieces, from = append(pieces, w.own[from:s.at], s.data), s.at
	}
	pieces = append(pieces, w.own[from:])
	clear(w.shared)
	*w = Builder{shared: w.shared[:0]}
	return pieces
}

// bodyStart is a builder's state at the start of an item's body.
type bodyStart struct{ own, shared, len int }

// lengthBytes are left free for a body's length, which comes first and is known last.
const lengthBytes = 3

// begin starts an item, with room for about size bytes.
func (w *Builder) begin(group raftid.GroupID, kind Kind, size int) bodyStart {
	if w.own == nil {
		w.own = append(make([]byte, 0, max(512, 1+size)), Version)
	}
	w.own = binary.AppendUvarint(slices.Grow(w.own, size), uint64(group))
	w.own = append(w.own, byte(kind), 0, 0, 0)
	return bodyStart{len(w.own), len(w.shared), w.Len()}
}

// end writes the body's length: as a padded uvarint if it fits, and otherwise after making room.
func (w *Builder) end(start bodyStart) {
	n, at := uint64(w.Len()-start.len), start.own-lengthBytes
	if n < 1<<(7*lengthBytes) {
		w.own[at], w.own[at+1], w.own[at+2] = byte(n)|0x80, byte(n>>7)|0x80, byte(n>>14)
		return
	}
	length := binary.AppendUvarint(nil, n)
	w.own = slices.Replace(w.own, at, start.own, length...)
	for i := start.shared; i < len(w.shared); i++ {
		w.shared[i].at += len(length) - lengthBytes
	}
}

func (w *Builder) entryData(data []byte) {
	if len(data) < sharedBytesMin {
		w.own = appendBytes(w.own, data)
		return
	}
	w.own = binary.AppendUvarint(w.own, uint64(len(data)))
	w.shared = append(w.shared, sharedData{len(w.own), data})
	w.sharedBytes += len(data)
}

// Batch reads the items of a batch in order.
type Batch struct{ r cursor.Pieces }

// Item is one item of a batch. Body is valid as long as the batch's bytes are.
type Item struct {
	Group raftid.GroupID
	Kind  Kind
	Body  cursor.Pieces
}

// NewBatch begins to read a batch.
func NewBatch(b cursor.Pieces) (Batch, error) {
	version := b.Byte()
	if version != Version {
		return Batch{}, fmt.Errorf("%w: batch version", ErrMalformed)
	}
	return Batch{b}, nil
}

// Next returns the next item; ok is false at the end and on damage, which Err tells apart.
func (b *Batch) Next() (it Item, ok bool) {
	if b.r.Len() == 0 {
		return Item{}, false
	}
	it = Item{Group: raftid.GroupID(b.r.Uvarint()), Kind: Kind(b.r.Byte()), Body: b.r.Part()}
	if b.r.Failed() {
		return Item{}, false
	}
	return it, true
}

// Err is what stopped Next, nil at the proper end.
func (b *Batch) Err() error {
	if b.r.Failed() {
		return fmt.Errorf("%w: batch item", ErrMalformed)
	}
	return nil
}

// Message decodes an item of KindMessage. The result does not refer to the batch. Its entries share one copy of the
// item, so a log's cache keeps nothing of other groups alive.
func (it *Item) Message() (*raftpb.Message, error) {
	head := it.Body
	bits := head.Uvarint()
	if bits&bitEntries != 0 {
		return DecodeMessage(it.Body.Copy())
	}
	return DecodeMessage(it.Body.View())
}

// Fields decodes a control's fields into out, which must all be there.
func Fields(body []byte, out ...*uint64) error {
	r := cursor.New(body)
	for _, p := range out {
		*p = r.Uvarint()
	}
	if r.Failed() || r.More() {
		return fmt.Errorf("%w: control", ErrMalformed)
	}
	return nil
}
