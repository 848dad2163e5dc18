package transporttest

import (
	"google.golang.org/grpc/experimental"

	"braid/internal/scratch"
)

// OverwriteReleasedBuffers gives gRPC the server's pool, and has that overwrite each buffer that returns to it. It must be
// called before anything uses gRPC, as at the start of TestMain.
func OverwriteReleasedBuffers() {
	scratch.OverwriteOnPut()
	experimental.SetDefaultBufferPool(scratch.Pool{})
}
