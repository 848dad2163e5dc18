package diskwatch

import (
	"context"
	"time"

	"go.uber.org/zap"
)

// searchEvery is how long an idle member can miss a deletion. It is the default election timeout.
const searchEvery = time.Second

// Search looks for files that were deleted while the member still needs them.
type Search struct {
	// Finders each return the path of such a file, or "". They may wait for the disk.
	Finders []func() (string, error)
	// Found is told the first path.
	Found  func(path string)
	Logger *zap.Logger
}

// Run searches until it finds a file or ctx ends. An error is only logged, because it proves nothing, and all members
// on one kind of file system might meet it together.
func (s Search) Run(ctx context.Context) {
	tick := time.NewTicker(searchEvery)
	defer tick.Stop()
	failing := make([]bool, len(s.Finders))
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for i, find := range s.Finders {
			path, err := find()
			if path != "" {
				s.Found(path)
				return
			}
			if err != nil && !failing[i] {
				s.Logger.Warn("failed to check whether data was deleted", zap.Error(err))
			}
			failing[i] = err != nil
		}
	}
}
