package server

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/base/notation"
)

// explain adds what to do about the usual reasons for a failed start.
func explain(err error, cfg *config.Config) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("cannot start: %w; another process uses the port: stop it, or choose other --listen-client-urls and --listen-peer-urls", err)
	case errors.Is(err, syscall.EACCES) && concerns(err, cfg.DataDir):
		return fmt.Errorf(`cannot start: %w; as root, run "chown -R %d:%d %s", and check the permissions of that directory and its parents`,
			err, os.Geteuid(), os.Getegid(), notation.ShellWord(absolute(cfg.DataDir)+"/")) // the slash follows a link
	case errors.Is(err, syscall.EROFS):
		return fmt.Errorf("cannot start: %w; mount the file system of %s for writing. If the kernel has remounted it read-only, see dmesg for disk errors",
			err, readOnlyPath(err, cfg.DataDir))
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("cannot start: %w; check the owner and the permissions of %s", err, absolute(cfg.DataDir))
	case errors.Is(err, syscall.ENOSPC) && lacksInodes(cfg.DataDir):
		return fmt.Errorf(`%w; the disk is out of inodes, as "df -i" shows: delete other files from its file system, and start again. `+
			"Do not delete files in wal/ or state/; nothing acknowledged is lost", err)
	case errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w; the disk is full: free or add at least 8 MiB plus the size of %s, and start again. "+
			"Do not delete files in wal/ or state/; nothing acknowledged is lost", err, filepath.Join(absolute(cfg.DataDir), "wal"))
	}
	return err
}

// readOnlyPath returns the data directory, unless err is about a file elsewhere, such as the audit log.
func readOnlyPath(err error, dataDir string) string {
	dataDir = absolute(dataDir)
	if failed, ok := errors.AsType[*fs.PathError](err); ok && !strings.HasPrefix(absolute(failed.Path), dataDir+"/") {
		return absolute(failed.Path)
	}
	return dataDir
}

// lacksInodes looks at the parent of a directory that could not be created. It is false if neither can be measured.
func lacksInodes(dir string) bool {
	disk, err := diskspace.Assess(dir)
	if err != nil {
		disk, err = diskspace.Assess(filepath.Dir(absolute(dir)))
	}
	return err == nil && disk.LacksInodes
}

// concerns reports whether err is about dir or a path in it. A directory with only other files may be a wrong --data-dir.
func concerns(err error, dir string) bool {
	failed, ok := errors.AsType[*fs.PathError](err)
	_, noState := os.Stat(filepath.Join(dir, datadir.StateDir))
	ours := !errors.Is(noState, fs.ErrNotExist) || datadir.IsEmpty(dir)
	return ok && ours && strings.HasPrefix(absolute(failed.Path)+"/", absolute(dir)+"/")
}

func absolute(path string) string {
	if a, err := filepath.Abs(path); err == nil {
		return a
	}
	return path
}
