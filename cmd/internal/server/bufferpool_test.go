package server

import (
	"testing"

	"google.golang.org/grpc/mem"
)

func TestBuffersAreAtMostTwiceTheirMessages(t *testing.T) {
	pool := mem.DefaultBufferPool()
	for length := 16 << 10; length <= 1<<20; length += 16<<10 - 1 {
		buf := pool.Get(length)
		if len(*buf) != length || cap(*buf) > 2*length {
			t.Errorf("a buffer for %d bytes has length %d and capacity %d", length, len(*buf), cap(*buf))
		}
		pool.Put(buf)
	}
}
