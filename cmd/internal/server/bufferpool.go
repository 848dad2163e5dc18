package server

import (
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/mem"
)

// gRPC's pool has no size between 32 KiB and 1 MiB, and clears a buffer's whole capacity before each use. A message of
// 40 KiB, such as a batch of a few Kubernetes objects, would then cost as much as one of 1 MiB.
const (
	mediumAboveBytes = 32 << 10
	mediumMaxBytes   = 512 << 10
)

// gRPC allows its default pool to be replaced only during initialization.
func init() { experimental.SetDefaultBufferPool(withMediumSizes(mem.DefaultBufferPool())) }

// bufferPool adds the missing sizes to gRPC's pool.
type bufferPool struct{ medium, other mem.BufferPool }

func withMediumSizes(other mem.BufferPool) bufferPool {
	return bufferPool{medium: mem.NewTieredBufferPool(64<<10, 128<<10, 256<<10, mediumMaxBytes), other: other}
}

func (p bufferPool) Get(length int) *[]byte { return p.forSize(length).Get(length) }

func (p bufferPool) Put(buf *[]byte) { p.forSize(cap(*buf)).Put(buf) }

func (p bufferPool) forSize(size int) mem.BufferPool {
	if size > mediumAboveBytes && size <= mediumMaxBytes {
		return p.medium
	}
	return p.other
}
