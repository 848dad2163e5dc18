package raftwire

import "encoding/binary"

// Reader is a cursor over an encoding, shared by Raft messages, the WAL and the transport. After
// the first failure it returns zeros, so a decoder reads straight through and checks Failed once.
type Reader struct {
	b   []byte
	bad bool
}

// NewReader returns a cursor at the start of b.
func NewReader(b []byte) Reader { return Reader{b: b} }

// Fail marks the input as malformed and discards the rest of it.
func (r *Reader) Fail() { r.b, r.bad = nil, true }

// Failed reports whether the input is malformed.
func (r *Reader) Failed() bool { return r.bad }

// Len is the number of unread bytes.
func (r *Reader) Len() int { return len(r.b) }

// Version reads a byte and fails unless it is want.
func (r *Reader) Version(want byte) {
	if r.Byte() != want {
		r.Fail()
	}
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if len(r.b) == 0 {
		r.Fail()
		return 0
	}
	v := r.b[0]
	r.b = r.b[1:]
	return v
}

// Uvarint reads an unsigned varint.
func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.Fail()
		return 0
	}
	r.b = r.b[n:]
	return v
}

// Bytes reads a length-prefixed string, which aliases the input.
func (r *Reader) Bytes() []byte {
	n := r.count()
	v := r.b[:n:n]
	r.b = r.b[n:]
	return v
}

// count reads the number of elements that take at least one byte each.
func (r *Reader) count() int {
	n := r.Uvarint()
	if n > uint64(len(r.b)) {
		r.Fail()
		return 0
	}
	return int(n)
}
