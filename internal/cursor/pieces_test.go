package cursor

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
)

// FuzzPieces reads the same bytes in pieces and with a Cursor.
func FuzzPieces(f *testing.F) {
	record := append(binary.AppendUvarint([]byte{7}, 1<<63), 5, 'h', 'e', 'l', 'l', 'o')
	for size := range uint8(len(record)) {
		f.Add(slices.Concat(record, []byte{1, 2, 0}, record), size)
		f.Add(record[:size], uint8(2))
	}
	f.Add(bytes.Repeat([]byte{0xff}, 20), uint8(3))
	f.Add(slices.Concat([]byte{1}, bytes.Repeat([]byte{0xff}, 9), []byte{2, 0}), uint8(3))
	f.Fuzz(func(t *testing.T, data []byte, size uint8) {
		var pieces [][]byte
		for piece := range slices.Chunk(data, int(size)+1) {
			pieces = append(pieces, nil, piece)
		}
		p, c := NewPieces(pieces...), New(data)
		for c.More() {
			if p.Byte() != c.Byte() || p.Uvarint() != c.Uvarint() {
				t.Fatal("the numbers differ")
			}
			part, want := p.Part(), c.Bytes()
			if !bytes.Equal(part.Copy(), want) || !bytes.Equal(part.View(), want) || !bytes.Equal(part.AppendTo(nil), want) {
				t.Fatalf("got %q, want %q", part.Copy(), want)
			}
			if p.Failed() != c.Failed() || p.Len() != len(c.Rest()) {
				t.Fatalf("failed: %v with %d bytes left, want %v with %d", p.Failed(), p.Len(), c.Failed(), len(c.Rest()))
			}
		}
	})
}

func TestCopyOwnsItsBytes(t *testing.T) {
	input := []byte{2, 'a', 'b', 'c'}
	p := NewPieces(input)
	part := p.Part()
	copied, viewed := part.Copy(), part.View()
	clear(input)
	if string(copied) != "ab" || string(viewed) != "\x00\x00" {
		t.Errorf("once the input is cleared, the copy is %q and the view %q", copied, viewed)
	}
}
