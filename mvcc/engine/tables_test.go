package engine

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/vfstest"

	"braid/mvcc"
)

func TestInterruptedSortLeavesNoOpenFile(t *testing.T) {
	e := openMem(t, vfs.NewMem())
	defer e.Close()
	s := e.newSlotSorter("", "index", 1)
	tracked, printOpenFiles := vfstest.WithOpenFileTracking(vfs.NewMem())
	s.t.fs = tracked
	s.step = func(int) error { return context.Canceled } // one record needs no comparison, so its write is interrupted
	if err := s.addIndex(&mvcc.Version{Key: []byte("a"), Mod: 2}); !errors.Is(err, context.Canceled) || len(s.t.paths) != 1 {
		t.Fatalf("the sorter returned %v, and created %q", err, s.t.paths)
	}
	var open strings.Builder
	printOpenFiles(&open)
	if open.Len() > 0 {
		t.Errorf("files are open: %s", &open)
	}
}
