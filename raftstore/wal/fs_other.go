//go:build !linux

package wal

import "os"

func datasync(f *os.File) error { return f.Sync() }

func preallocate(f *os.File, size int64) error { return f.Truncate(size) }

func openDirect(Dir, string) *os.File { return nil }
