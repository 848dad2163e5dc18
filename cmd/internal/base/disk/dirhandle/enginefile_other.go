//go:build !linux

package dirhandle

import (
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Preallocate and Prefetch are hints.
func (engineFile) Preallocate(int64, int64) error { return nil }
func (engineFile) Prefetch(int64, int64) error    { return nil }

func (f engineFile) SyncData() error { return f.Sync() }

func (f engineFile) SyncTo(int64) (fullSync bool, err error) {
	err = f.Sync()
	return err == nil, err
}

func diskUsage(*os.File) (vfs.DiskUsage, error) { return vfs.DiskUsage{}, vfs.ErrUnsupported }
