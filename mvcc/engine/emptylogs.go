package engine

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/wal"
)

// removeEmptyLogs removes the log files that Pebble creates although its WAL is disabled. Replaying one ends in a
// flush, which starts any LSM compaction that is due, and pebble.Open waits for that: many seconds on a large store.
func removeEmptyLogs(fs vfs.FS, dir string) error {
	logs, err := wal.Scan(wal.Dir{FS: fs, Dirname: dir})
	if err != nil {
		return fmt.Errorf("engine: list Pebble's logs: %w", err)
	}
	for _, log := range logs {
		r := log.OpenForRead()
		_, _, readErr := r.NextRecord()
		if err := r.Close(); err != nil {
			return fmt.Errorf("engine: close Pebble's log: %w", err)
		}
		if !errors.Is(readErr, io.EOF) {
			continue // Pebble replays it, or reports the damage
		}
		for i := range log.NumSegments() {
			_, path := log.SegmentLocation(i)
			if err := fs.Remove(path); err != nil {
				return fmt.Errorf("engine: remove Pebble's empty log: %w", err)
			}
		}
	}
	return nil
}
