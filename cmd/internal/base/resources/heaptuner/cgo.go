//go:build cgo

package heaptuner

// engineOnHeap says whether Pebble's block cache and memtables are Go memory.
const engineOnHeap = false
