package server

import (
	"google.golang.org/grpc/experimental"

	"braid/internal/scratch"
)

// gRPC's own pool has few sizes, and clears a buffer's whole capacity before each use: 4 KiB for a message of just over
// 1 KiB, and 1 MiB for one of 40 KiB. It can be replaced only during initialization.
func init() { experimental.SetDefaultBufferPool(scratch.Pool{}) }
