// Package cursor reads the numbers and byte strings of Braid's binary encodings.
package cursor

import (
	"encoding/binary"
	"fmt"
)

// Cursor reads an encoding from the front. The first failure discards the rest of the input, and later reads return
// zeros, so a decoder reads straight through and checks Failed once. It never panics on malformed input.
type Cursor struct {
	rest    []byte
	problem string
}

// New returns a cursor at the start of b.
func New(b []byte) Cursor { return Cursor{rest: b} }

// Failed reports whether the input is malformed.
func (c *Cursor) Failed() bool { return c.problem != "" }

// Problem describes the first failure, and is empty without one.
func (c *Cursor) Problem() string { return c.problem }

// Fail records that the input is malformed, as when a value makes no sense. The description must not be empty.
func (c *Cursor) Fail(format string, args ...any) { c.fail(fmt.Sprintf(format, args...)) }

func (c *Cursor) fail(problem string) {
	if c.problem == "" {
		c.problem = problem
	}
	c.rest = nil
}

// More reports whether unread bytes remain.
func (c *Cursor) More() bool { return len(c.rest) > 0 }

// Rest returns the unread bytes, or nil after a failure.
func (c *Cursor) Rest() []byte { return c.rest }

// Byte reads one byte.
func (c *Cursor) Byte() byte {
	if len(c.rest) == 0 {
		c.fail("truncated")
		return 0
	}
	v := c.rest[0]
	c.rest = c.rest[1:]
	return v
}

// Version reads a byte, and fails unless it is want.
func (c *Cursor) Version(want byte) {
	v := c.Byte()
	if v != want {
		c.Fail("version %d, want %d", v, want)
	}
}

// Bool reads a byte that is 0 or 1.
func (c *Cursor) Bool() bool {
	v := c.Byte()
	if v > 1 {
		c.Fail("bool %d", v)
	}
	return v == 1
}

// Uvarint reads an unsigned varint.
func (c *Cursor) Uvarint() uint64 {
	v, n := binary.Uvarint(c.rest)
	if n <= 0 {
		c.fail("bad number")
		return 0
	}
	c.rest = c.rest[n:]
	return v
}

// Varint reads a signed varint.
func (c *Cursor) Varint() int64 {
	v, n := binary.Varint(c.rest)
	if n <= 0 {
		c.fail("bad number")
		return 0
	}
	c.rest = c.rest[n:]
	return v
}

// Bytes reads a length and as many bytes, which alias the input. The result is nil only after a failure.
func (c *Cursor) Bytes() []byte {
	n := c.Uvarint()
	if n > uint64(len(c.rest)) {
		c.Fail("string of %d bytes in %d", n, len(c.rest))
		return nil
	}
	v := c.rest[:n:n]
	c.rest = c.rest[n:]
	return v
}

// Len reads the length of a list whose elements take at least elementBytesMin bytes each. A damaged length therefore
// cannot make a decoder allocate more than a multiple of its input.
func (c *Cursor) Len(elementBytesMin int) int {
	n := c.Uvarint()
	if n > uint64(len(c.rest)/elementBytesMin) {
		c.Fail("list of %d in %d bytes", n, len(c.rest))
		return 0
	}
	return int(n)
}
