// Package keycount counts the keys of a range without reading most of them.
//
// An Index divides a replica's span into chunks. Counts discover the chunks and their sizes while they scan, and the
// replica reports each key that it creates or deletes. A later count adds up the chunks inside its range and scans
// only the two at the edges. Chunks are not stored. What they do not know comes from the coarser counts of an
// mvcc.CountingReader, or is scanned.
//
// An Index also remembers gaps: runs of deleted keys, which a Scanner seeks past.
//
// All methods are safe for concurrent use. The lock order is Cache.mu, Index.mu; neither is held during a scan.
package keycount

import (
	"sync"
	"sync/atomic"
)

// Options configure a Cache.
type Options struct {
	// Bytes bounds the memory of all chunks but the first of each index.
	Bytes int64
	// ChunkKeys is the size of new chunks while memory is plentiful.
	ChunkKeys int64
	// DivideKeys is how many keys a scan must find to divide a chunk. At least two chunks' worth is always required.
	DivideKeys int64
}

// Cache is the memory budget that the indexes of a store share. When it is exceeded, chunks grow. Evicting them
// instead would make every count of the whole store miss.
type Cache struct {
	opts      Options
	chunkKeys atomic.Int64 // written under mu

	mu      sync.Mutex // held for every change of an index's chunk boundaries
	bytes   int64
	divided map[*Index]int64 // the indexes with several chunks, and their shares of bytes
}

// NewCache returns an empty cache.
func NewCache(o Options) *Cache {
	o.Bytes, o.ChunkKeys = max(o.Bytes, 0), max(o.ChunkKeys, 1)
	c := &Cache{opts: o, divided: map[*Index]int64{}}
	c.chunkKeys.Store(o.ChunkKeys)
	return c
}

func (c *Cache) chargeLocked(x *Index, bytes int64) {
	c.bytes += bytes
	if c.divided[x] += bytes; c.divided[x] == 0 {
		delete(c.divided, x)
	}
}

// fitLocked adapts the chunk size to the budget. The caller must hold no index's lock.
func (c *Cache) fitLocked() {
	size := c.chunkKeys.Load()
	switch {
	case c.bytes < c.opts.Bytes/4:
		size = max(size/2, c.opts.ChunkKeys)
	case c.bytes > c.opts.Bytes:
		for ; ; size *= 2 {
			for x := range c.divided {
				x.mu.Lock()
				x.joinLocked(size)
				x.mu.Unlock()
			}
			if c.bytes <= c.opts.Bytes/4*3 {
				break
			}
		}
	}
	c.chunkKeys.Store(size)
}
