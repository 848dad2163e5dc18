package diskspace

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

const (
	// inodeHeadroom is for the files of flushes and LSM compactions, and of a restart.
	inodeHeadroom = 256
	// trialFile exists only for a moment.
	trialFile = ".inode-trial"
)

// lacksInodes is false for a file system that reports no total, as btrfs does.
func lacksInodes(total, free uint64) bool { return total > 0 && free <= min(inodeHeadroom, total/10) }

// inodeCheck interprets the counts of one file system. The zero value is ready for concurrent use.
type inodeCheck struct {
	mu      sync.Mutex
	created time.Time // when a trial last succeeded
}

// lacks does not believe that no inode is free until a creation fails. A file system that makes inodes on demand may
// always report that, as ceph-fuse has done.
func (c *inodeCheck) lacks(dir string, total, free uint64) (bool, error) {
	if total == 0 || free > 0 {
		return lacksInodes(total, free), nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.created) < sampleEvery {
		return false, nil
	}
	err := tryCreate(filepath.Join(dir, trialFile))
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return true, nil
	}
	if err == nil {
		c.created = time.Now()
	}
	return false, err
}

func tryCreate(path string) error {
	if err := removeIfPresent(path); err != nil { // a crash may have left it
		return err
	}
	return errors.Join(os.WriteFile(path, nil, 0o600), removeIfPresent(path))
}

func removeIfPresent(path string) error {
	err := os.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
