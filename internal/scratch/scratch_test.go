package scratch

import (
	"bytes"
	"sync"
	"testing"
)

func TestMain(m *testing.M) {
	OverwriteOnPut()
	m.Run()
}

func TestBuffersFitTheirContents(t *testing.T) {
	for length := 0; length < 8<<20; length += 1 + length/7 {
		b := Get(length)
		if len(*b) != length || cap(*b) > max(length*3/2, sizes[0]) {
			t.Errorf("a buffer for %d bytes has length %d and capacity %d", length, len(*b), cap(*b))
		}
		*b = (*b)[:length/2]
		Put(b)
	}
}

func TestPutOverwrites(t *testing.T) {
	b := Get(1000)
	kept := *b
	clear(kept)
	*b = kept[:1]
	Put(b)
	if bytes.Contains(kept, []byte{0}) {
		t.Error("a buffer is still readable after Put")
	}
}

func TestBuffersHaveOneOwner(t *testing.T) {
	var owners sync.WaitGroup
	for id := range byte(8) {
		owners.Go(func() {
			for length := range 2000 {
				b := Get(length)
				copy(*b, bytes.Repeat([]byte{id}, length))
				if bytes.Count(*b, []byte{id}) != length {
					t.Error("another owner has written to the buffer")
				}
				Put(b)
			}
		})
	}
	owners.Wait()
}
