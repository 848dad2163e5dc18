package engine

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// TestFlushYields: a flush lets others run every few blocks, not when the scheduler interrupts it.
func TestFlushYields(t *testing.T) {
	if testing.Short() {
		t.Skip("CPU-bound")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	e, err := Open(Options{Dir: "d", FS: vfs.NewMem()}) // no system calls, at which others run as well
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	e.pressure.growing.Store(false) // or early flushes leave an unknown share for the last one
	const batches, puts, valueBytes = 100, 100, 1000
	const blocks = batches * puts * valueBytes / blockBytes
	value := make([]byte, valueBytes)
	for i := range value {
		value[i] = byte(i * i)
	}
	for i := range batches {
		b := e.NewBatch()
		for j := range puts {
			k := i*puts + j
			copy(value, fmt.Sprint(k))
			if err := b.Put(&mvcc.Version{Key: fmt.Appendf(nil, "%08d", k), Mod: mvcc.Revision(k + 2), Create: mvcc.Revision(k + 2), Version: 1, Value: value}); err != nil {
				t.Fatal(err)
			}
		}
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
	}
	flushed := make(chan error, 1)
	go func() { flushed <- e.Flush() }()
	for turns := 0; ; turns++ {
		select {
		case err := <-flushed:
			// A turn for every third block, however well the values compress.
			if err != nil || turns < blocks/3 {
				t.Errorf("%d turns beside a flush of %d blocks: %v", turns, blocks, err)
			}
			return
		default:
			runtime.Gosched()
		}
	}
}

// On a saturated node, each yield makes a defragmentation wait for all requests.
func TestHurriedWorkYieldsRarely(t *testing.T) {
	p := newFakePacer()
	yields := func() (n int) {
		for range 1000 {
			if p.mayYield() {
				n++
			}
		}
		return n
	}
	done := p.compactions.hurry()
	hurried := yields()
	done()
	if usual := yields(); usual != 1000 || hurried == 0 || hurried > usual/32 {
		t.Errorf("a job yields %d times while hurried, and otherwise %d times", hurried, usual)
	}
}
