package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.uber.org/zap"
)

// Restrict removes group and world access from dir and the data in it. Call it only after dir has been
// recognized as a data directory.
//
// Failure is a warning: a volume that is shared through its group belongs to another user, and only the owner may
// change modes.
func Restrict(dir string, log *zap.Logger) {
	if err := fileutil.CheckDirPermission(dir, fileutil.PrivateDirMode); err != nil {
		log.Warn("check file permission", zap.Error(err))
	}
	err := errors.Join(restrict(filepath.Join(dir, StateDir), true), restrict(filepath.Join(dir, WALDir), true))
	if exclusive(dir) { // otherwise other users may need it
		err = errors.Join(err, restrict(dir, false))
	}
	if err != nil {
		log.Warn("failed to restrict the data directory to its owner", zap.Error(err))
	}
}

// restrict changes a folder after its contents, so a folder that is already private needs no scan.
func restrict(path string, recursive bool) error {
	const others = 0o077
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || info.Mode()&others == 0 {
		return err
	}
	if recursive && info.IsDir() {
		var entries []fs.DirEntry
		entries, err = os.ReadDir(path)
		for _, e := range entries {
			if err == nil && e.Type()&fs.ModeSymlink == 0 {
				err = restrict(filepath.Join(path, e.Name()), true)
			}
		}
	}
	return errors.Join(err, os.Chmod(path, info.Mode()&^others))
}
