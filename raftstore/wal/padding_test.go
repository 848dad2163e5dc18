package wal

import "testing"

// Older builds decode padding as ordinary records, and find the next batch from the payload length.
func TestPaddingIsFormat1(t *testing.T) {
	for size := batchHeaderBytes; size <= 2*blockBytes; size += 7 {
		b, records := pad(make([]byte, size), blockBytes)
		if next, want := alignUp(int64(len(b)), alignBytes), alignUp(int64(size), blockBytes); next != want {
			t.Fatalf("%d bytes: next batch at %d, want %d", size, next, want)
		}
		off, g := size, &GroupLog{}
		for range records {
			var c change
			var err error
			if off, err = decodeRecord(b, off, &c); err == nil {
				err = g.replay(&c, 1, 0)
			}
			if err != nil || !g.empty() {
				t.Fatalf("%d bytes: padding decodes as %v: %v", size, &c, err)
			}
		}
		if off != len(b) {
			t.Fatalf("%d bytes: %d records end at %d of %d", size, records, off, len(b))
		}
	}
}
