// Package scratch lends buffers for bytes that are only on their way into other memory, such as an encoding that its
// receiver copies. A buffer has one owner from Get until Put, and nothing may refer to it afterwards.
package scratch

import (
	"slices"
	"sync"
)

// sizes rise in half steps, so a buffer is at most half as large again as its contents, for which its owner is charged.
// Larger buffers are rare, and would stay allocated until the second garbage collection.
var sizes = [...]int{
	128, 192, 256, 384, 512, 768, 1 << 10, 3 << 9, 2 << 10, 3 << 10, 4 << 10, 6 << 10, 8 << 10, 12 << 10, 16 << 10, 24 << 10,
	32 << 10, 48 << 10, 64 << 10, 96 << 10, 128 << 10, 192 << 10, 256 << 10, 384 << 10, 512 << 10, 768 << 10, 1 << 20, 3 << 19, 2 << 20,
}

var pools [len(sizes)]sync.Pool

// Get returns a buffer of a length. Its contents are arbitrary.
func Get(length int) *[]byte {
	class, _ := slices.BinarySearch(sizes[:], length)
	if class == len(sizes) {
		return new(make([]byte, length))
	}
	b, ok := pools[class].Get().(*[]byte)
	if !ok {
		return new(make([]byte, length, sizes[class]))
	}
	*b = (*b)[:length]
	return b
}

// Put takes back a buffer. One that is never put back is collected as usual.
func Put(b *[]byte) {
	if overwrite {
		fill((*b)[:cap(*b)])
	}
	class, ok := slices.BinarySearch(sizes[:], cap(*b))
	if ok {
		pools[class].Put(b)
	}
}

// Pool is Get and Put as gRPC's mem.BufferPool.
type Pool struct{}

// Get calls the package's Get.
func (Pool) Get(length int) *[]byte { return Get(length) }

// Put calls the package's Put.
func (Pool) Put(b *[]byte) { Put(b) }

var overwrite bool

// OverwriteOnPut makes Put overwrite each buffer, so that whoever still refers to one reads garbage at once, and the race
// detector sees the conflict. It is for the start of TestMain.
func OverwriteOnPut() { overwrite = true }

func fill(b []byte) {
	for n := copy(b, "\xdb"); n < len(b); {
		n += copy(b[n:], b[:n])
	}
}
