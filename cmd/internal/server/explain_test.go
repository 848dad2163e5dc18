package server

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
)

func TestChownIsAdvisedOnlyForTheDataDirectory(t *testing.T) {
	parent := t.TempDir()
	dir := filepath.Join(parent, "data")
	if err := os.MkdirAll(filepath.Join(dir, datadir.StateDir), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		dir, path string
		want      bool
	}{{dir, dir + "/wal/LOCK", true}, {dir, dir + ".key", false}, {parent, parent + "/wal", false}} {
		err := explain(&fs.PathError{Op: "open", Path: tc.path, Err: syscall.EACCES}, &config.Config{DataDir: tc.dir})
		if strings.Contains(err.Error(), "chown -R") != tc.want {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

func TestOnlyTheFileSystemAtFaultIsBlamed(t *testing.T) {
	cfg := &config.Config{DataDir: t.TempDir()}
	for _, tc := range []struct {
		path  string
		cause syscall.Errno
		want  string
	}{
		{cfg.DataDir + "/wal/LOCK", syscall.EROFS, "file system of " + cfg.DataDir + " for"},
		{"/var/log/audit.log", syscall.EROFS, "file system of /var/log/audit.log for"},
		{cfg.DataDir + "/wal/new.tmp", syscall.ENOSPC, "the disk is full"}, // and has inodes
	} {
		if err := explain(&fs.PathError{Op: "open", Path: tc.path, Err: tc.cause}, cfg); !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
