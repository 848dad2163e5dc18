package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/writable"
	"braid/raftstore/wal"
)

// With --wal-dir, WALDir is a symbolic link to a uniquely named folder there. Offline commands and older releases
// thus find the WAL without the flag, and a new or recovered data directory never adopts an old WAL.
const walFolderPrefix = "braid-wal-"

// LocateWAL checks that an existing WAL is in walDir, and updates the link if its folder was moved there. An empty
// walDir leaves the WAL wherever it is.
func LocateWAL(dir, walDir string) error {
	moved, err := findMovedWAL(dir, walDir)
	if moved == "" {
		return err
	}
	return linkWAL(dir, moved)
}

// CheckWAL returns what LocateWAL or CreateWAL would refuse, and whether LocateWAL would update the link. It changes nothing.
func CheckWAL(dir, walDir string) (moved bool, err error) {
	if !needsWAL(dir, walDir) {
		folder, err := findMovedWAL(dir, walDir)
		return folder != "", err
	}
	if err := writable.Dir(walDir); err != nil {
		return false, fmt.Errorf("--wal-dir: %w", err)
	}
	return false, nil
}

// findMovedWAL returns the WAL's folder in walDir if the link does not lead there yet.
func findMovedWAL(dir, walDir string) (string, error) {
	link := filepath.Join(dir, WALDir)
	info, err := os.Lstat(link)
	if walDir == "" || inEtcdFolder(dir, walDir) || errors.Is(err, fs.ErrNotExist) || sameFile(link, walDir) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	if walDir, err = filepath.Abs(walDir); err != nil {
		return "", err
	}
	if info.Mode()&fs.ModeSymlink == 0 {
		return "", fmt.Errorf("the WAL is in %s, not in --wal-dir: remove the flag, or move that folder into %s and put a symbolic link to it in its place", link, walDir)
	}
	current, err := os.Readlink(link)
	if err != nil {
		return "", err
	}
	wanted := filepath.Join(walDir, filepath.Base(current))
	if sameFile(link, wanted) {
		return "", nil
	}
	if _, err := os.Stat(link); !errors.Is(err, fs.ErrNotExist) { // a copy in walDir might be stale
		return "", errors.Join(fmt.Errorf("the WAL is in %s, not in --wal-dir: correct the flag, or move that folder into %s", current, walDir), err)
	}
	if _, err := os.Stat(wanted); err != nil {
		return "", fmt.Errorf("failed to find the WAL in --wal-dir: %w; mount its disk, or replace the member if the disk is lost", err)
	}
	return wanted, nil
}

func needsWAL(dir, walDir string) bool {
	_, err := os.Lstat(filepath.Join(dir, WALDir))
	return walDir != "" && !inEtcdFolder(dir, walDir) && errors.Is(err, fs.ErrNotExist) // opening the WAL reports any other error
}

// CreateWAL creates the folder in walDir for a data directory that has no WAL yet.
func CreateWAL(dir, walDir string, log *zap.Logger) error {
	link := filepath.Join(dir, WALDir)
	if !needsWAL(dir, walDir) {
		return nil
	}
	walDir, err := filepath.Abs(walDir)
	if err != nil {
		return err
	}
	if err := wal.OS.MkdirAll(walDir); err != nil || sameFile(link, walDir) {
		return err
	}
	entries, err := os.ReadDir(walDir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), walFolderPrefix) {
			log.Warn("--wal-dir holds the WAL of another or an earlier data directory; delete it if it is no longer needed", zap.String("path", filepath.Join(walDir, e.Name())))
		}
	}
	folder, err := os.MkdirTemp(walDir, walFolderPrefix)
	if err != nil {
		return err
	}
	if err := wal.OS.SyncDir(walDir); err != nil {
		return err
	}
	return linkWAL(dir, folder)
}

// inEtcdFolder reports whether walDir is at or below dir/member, which operators delete after an import.
func inEtcdFolder(dir, walDir string) bool {
	path, err := filepath.Abs(walDir)
	for ; err == nil && path != filepath.Dir(path); path = filepath.Dir(path) {
		if filepath.Base(path) == "member" && sameFile(filepath.Dir(path), dir) {
			return true
		}
	}
	resolved, err := filepath.EvalSymlinks(walDir)
	return err == nil && resolved != walDir && inEtcdFolder(dir, resolved)
}

// linkWAL replaces the link atomically and durably.
func linkWAL(dir, folder string) error {
	tmp := filepath.Join(dir, ".wal-link")
	if err := os.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(folder, tmp); err != nil {
		return err
	}
	if err := os.Rename(tmp, filepath.Join(dir, WALDir)); err != nil {
		return err
	}
	return wal.OS.SyncDir(dir)
}

func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
