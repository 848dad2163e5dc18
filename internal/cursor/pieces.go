package cursor

import (
	"bytes"
	"encoding/binary"
)

// Pieces reads the framing of an encoding that lies in several slices, as a message from the network does. Each part can
// then be copied once, into memory of its own size. It fails as a Cursor does, and a copy of it reads independently.
type Pieces struct {
	first  []byte   // may extend beyond the end
	rest   [][]byte // likewise
	left   int
	failed bool
}

// NewPieces returns a reader of the concatenation of pieces.
func NewPieces(pieces ...[]byte) Pieces {
	p := Pieces{rest: pieces}
	for _, b := range pieces {
		p.left += len(b)
	}
	return p
}

// Len returns the number of unread bytes.
func (p *Pieces) Len() int { return p.left }

// Failed reports whether the input is malformed.
func (p *Pieces) Failed() bool { return p.failed }

// Fail records that the input is malformed.
func (p *Pieces) Fail() { *p = Pieces{failed: true} }

// next reads at least one and at most n bytes. There must be n unread ones.
func (p *Pieces) next(n int) []byte {
	for len(p.first) == 0 {
		p.first, p.rest = p.rest[0], p.rest[1:]
	}
	n = min(n, len(p.first))
	b := p.first[:n:n]
	p.first, p.left = p.first[n:], p.left-n
	return b
}

// Byte reads one byte.
func (p *Pieces) Byte() byte {
	if p.left == 0 {
		p.Fail()
		return 0
	}
	return p.next(1)[0]
}

// Uvarint reads an unsigned varint.
func (p *Pieces) Uvarint() uint64 {
	var room [binary.MaxVarintLen64]byte
	for i := range room {
		room[i] = p.Byte()
		if room[i] < 0x80 {
			break
		}
	}
	v, n := binary.Uvarint(room[:])
	if n <= 0 || p.failed {
		p.Fail()
		return 0
	}
	return v
}

// Part reads a length, and returns a reader of as many bytes.
func (p *Pieces) Part() Pieces {
	n := p.Uvarint()
	if n > uint64(p.left) {
		p.Fail()
		return *p
	}
	part := *p
	part.left = int(n)
	for skip := part.left; skip > 0; {
		skip -= len(p.next(skip))
	}
	return part
}

// Copy returns the unread bytes in new memory, and leaves them unread.
func (p *Pieces) Copy() []byte {
	parts := make([][]byte, 0, 16)
	for r := *p; r.left > 0; {
		parts = append(parts, r.next(r.left))
	}
	return bytes.Join(parts, nil) // which does not clear the memory first
}

// AppendTo appends the unread bytes to b, and leaves them unread.
func (p *Pieces) AppendTo(b []byte) []byte {
	for r := *p; r.left > 0; {
		b = append(b, r.next(r.left)...)
	}
	return b
}

// View is Copy, but aliases the input if the bytes lie in one piece.
func (p *Pieces) View() []byte {
	r := *p
	if r.left == 0 {
		return nil
	}
	b := r.next(r.left)
	if r.left > 0 {
		return p.Copy()
	}
	return b
}
