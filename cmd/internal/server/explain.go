package server

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"

	"braid/cmd/internal/config"
)

// explain adds what to do about the usual reasons for a failed start.
func explain(err error, cfg *config.Config) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("cannot start: %w; another process uses the port: stop it, or choose other --listen-client-urls and --listen-peer-urls", err)
	case errors.Is(err, syscall.EACCES) || errors.Is(err, syscall.EROFS):
		return fmt.Errorf("cannot start: %w; check the owner and the permissions of %s", err, absolute(cfg.DataDir))
	case errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w; the disk is full: free or add at least 8 MiB plus the size of %s, and start again. "+
			"Do not delete files in wal/ or state/; nothing acknowledged is lost", err, filepath.Join(absolute(cfg.DataDir), "wal"))
	}
	return err
}

func absolute(path string) string {
	if a, err := filepath.Abs(path); err == nil {
		return a
	}
	return path
}
