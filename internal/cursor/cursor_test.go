package cursor

import "testing"

func TestReadsInOrder(t *testing.T) {
	input := []byte{7, 1, 0xac, 0x02, 3, 2, 'h', 'i', 0, 1, 9}
	allocations := testing.AllocsPerRun(10, func() {
		c := New(input)
		c.Version(7)
		flag, unsigned, signed, text, empty, n, last := c.Bool(), c.Uvarint(), c.Varint(), c.Bytes(), c.Bytes(), c.Len(1), c.Byte()
		if !flag || unsigned != 300 || signed != -2 || string(text) != "hi" || cap(text) != 2 || n != 1 || last != 9 {
			t.Errorf("read %t, %d, %d, %q, %d, %d", flag, unsigned, signed, text, n, last)
		}
		if empty == nil || len(empty) > 0 {
			t.Errorf("an empty string is %#v, but Raft and spans tell it from an absent one", empty)
		}
		if c.More() || c.Failed() {
			t.Errorf("% x is left, and the problem is %q", c.Rest(), c.Problem())
		}
	})
	if allocations > 0 {
		t.Errorf("%v allocations", allocations)
	}
}

func TestFirstFailureSticks(t *testing.T) {
	for _, tc := range []struct {
		input []byte
		read  func(*Cursor)
		want  string
	}{
		{nil, func(c *Cursor) { c.Byte() }, "truncated"},
		{nil, func(c *Cursor) { c.Version(1) }, "truncated"},
		{[]byte{2, 1}, func(c *Cursor) { c.Version(1) }, "version 2, want 1"},
		{[]byte{2, 1}, func(c *Cursor) { c.Bool() }, "bool 2"},
		{[]byte{0x80}, func(c *Cursor) { c.Uvarint() }, "bad number"},
		{[]byte{0x80}, func(c *Cursor) { c.Varint() }, "bad number"},
		{[]byte{2, 1}, func(c *Cursor) { c.Bytes() }, "string of 2 bytes in 1"},
		{[]byte{2, 1, 1, 1}, func(c *Cursor) { c.Len(2) }, "list of 2 in 3 bytes"},
	} {
		c := New(tc.input)
		tc.read(&c)
		b, number, text := c.Byte(), c.Uvarint(), c.Bytes()
		if b != 0 || number != 0 || text != nil || c.Rest() != nil || !c.Failed() || c.Problem() != tc.want {
			t.Errorf("% x: read %d, %d and %q after the problem %q, want zeros after %q", tc.input, b, number, text, c.Problem(), tc.want)
		}
	}
}
