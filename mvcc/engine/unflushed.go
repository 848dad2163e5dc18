package engine

import (
	"bytes"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/klauspost/compress/s2"
)

const (
	// samplesPerMemTable makes a sample stand for 32 KiB by default.
	samplesPerMemTable = 2048
	// sampleBytesMin bounds the cost of sampling with a small memtable.
	sampleBytesMin = 1 << 10
	// compressedBlocks are compressed to see how much of a span's unflushed data a flush would leave.
	compressedBlocks = 4
)

// unflushed is a sample of the versions in the memtables, about which Pebble says nothing by key range. It has one
// record's key for every stride bytes that were written.
type unflushed struct {
	stride  int64
	written atomic.Int64

	mu       sync.Mutex
	keys     [][]byte // in the order of writing; elements never change
	flushing int      // how many of them the running flush covers
}

func sampleStride(memTableBytes int64) int64 {
	return max(sampleBytesMin, memTableBytes/samplesPerMemTable) | 1 // odd, or it might always hit one of several writers in turn
}

// note samples a batch whose versions have so many bytes of keys and values.
func (u *unflushed) note(b *pebble.Batch, size int64) error {
	skip := u.stride - (u.written.Add(size)-size)%u.stride
	if skip > size {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for records := b.Reader(); ; {
		_, key, value, ok, err := records.Next()
		if !ok {
			return err
		}
		if key[0] != spaceUser {
			continue
		}
		skip -= int64(len(key) + len(value))
		if skip <= 0 {
			key = bytes.Clone(key)
		}
		for ; skip <= 0; skip += u.stride {
			u.keys = append(u.keys, key)
		}
	}
}

// flushBegan takes the flush to cover all that is written. It misses only what the new memtable has by now.
func (u *unflushed) flushBegan() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.flushing = len(u.keys)
}

func (u *unflushed) flushEnded() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.keys, u.flushing = slices.Clone(u.keys[u.flushing:]), 0
}

// between returns the sampled keys within two bounds, and how many there are in all.
func (u *unflushed) between(lower, upper []byte) (keys [][]byte, all int) {
	u.mu.Lock()
	sample := u.keys
	u.mu.Unlock()
	for _, key := range sample {
		if comparer.Compare(key, lower) >= 0 && comparer.Compare(key, upper) < 0 {
			keys = append(keys, key)
		}
	}
	return keys, len(sample)
}

// sizeOnceFlushed estimates what the records that some sampled keys stand for will take in tables. It compresses
// blocks of them, because the store's tables may hold other data or none, and a replica that has flushed the same
// records should report the same size.
func (e *Engine) sizeOnceFlushed(keys [][]byte, upper []byte) (uint64, error) {
	if len(keys) == 0 {
		return 0, nil
	}
	it, err := e.db.NewIter(&pebble.IterOptions{UpperBound: upper})
	if err != nil {
		return 0, err
	}
	var block, packed []byte
	var shares float64
	blocks := min(compressedBlocks, len(keys))
	for i := range blocks {
		block = block[:0]
		for it.SeekGE(keys[i*len(keys)/blocks]); it.Valid() && len(block) < blockBytes; it.Next() {
			value, err := it.ValueAndErr()
			if err != nil {
				return 0, errors.Join(err, it.Close())
			}
			block = append(append(block, it.Key()...), value[:min(len(value), 8*blockBytes)]...)
		}
		if len(block) > 0 { // or the records were deleted since
			packed = s2.EncodeSnappy(packed[:cap(packed)], block)
			shares += min(1, float64(len(packed))/float64(len(block)))
		}
	}
	return uint64(float64(e.unflushed.stride) * float64(len(keys)) * shares / float64(blocks)), it.Close()
}
