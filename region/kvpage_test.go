package region

import (
	"bytes"
	"runtime"
	"testing"

	"braid/mvcc"
)

// The memory budget counts a page by the size of its keys and values.
func TestPageAllocatesLittleMoreThanItHolds(t *testing.T) {
	const total = 16 << 20
	for _, size := range []int{4000, 8 << 10, 10e3, 22e3, 33e3, 50e3, 64 << 10, 100e3} {
		v := &mvcc.Version{Key: []byte("/registry/secrets/a"), Value: bytes.Repeat([]byte{1}, size)}
		var page kvPage
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range total / size {
			if kv := page.add(v, false); !bytes.Equal(kv.Key, v.Key) || !bytes.Equal(kv.Value, v.Value) || &kv.Value[0] == &v.Value[0] {
				t.Fatalf("a value of %d bytes was not copied", size)
			}
		}
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > total*13/10 {
			t.Errorf("values of %d bytes took %.2f times their size", size, float64(allocated)/total)
		}
	}
}
