package continuous

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/spool"
)

// scratchPrefix names the directories of snapshots and backlogs. Each is locked for as long as its owner has files in it.
const scratchPrefix = "braid-snapshot-"

// withScratch provides a directory for a snapshot or a backlog.
func (s *service) withScratch(use func(changes.Scratch) error) error {
	dir, err := os.MkdirTemp(s.WorkDir, scratchPrefix)
	if err != nil {
		return err
	}
	lock, err := lockDir(dir, 0)
	if err == nil {
		defer lock.Close()
		err = use(changes.Scratch{Dir: dir, Free: s.freeBeyond(spool.ReserveBytes)})
	}
	return errors.Join(err, os.RemoveAll(dir))
}

func lockDir(dir string, flags int) (*os.File, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|flags); err != nil {
		return nil, errors.Join(&fs.PathError{Op: "lock", Path: dir, Err: err}, f.Close())
	}
	return f, nil
}

// removeAbandoned deletes the unencrypted files of killed processes. Others may share the work directory.
func removeAbandoned(workDir string) error {
	entries, err := os.ReadDir(workDir)
	for _, e := range entries {
		if e.IsDir() && strings.HasPrefix(e.Name(), scratchPrefix) {
			err = errors.Join(err, removeIfAbandoned(filepath.Join(workDir, e.Name())))
		}
	}
	return err
}

func removeIfAbandoned(dir string) error {
	lock, err := lockDir(dir, syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) || errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist) {
		return nil // in use, another user's, or just finished
	} else if err != nil {
		return err
	}
	defer lock.Close()
	// The owner of an empty one may be about to lock it. Files of other names are not ours.
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil || len(files) == 0 || slices.ContainsFunc(files, isForeign) {
		return err
	}
	return os.RemoveAll(dir)
}

func isForeign(file fs.DirEntry) bool {
	return file.IsDir() || !strings.HasPrefix(file.Name(), "source-") && !strings.HasPrefix(file.Name(), "spool-")
}
