package peering

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/dirhandle"
	"braid/pd/pdpb"
)

// dirWith returns a data directory with the identity.
func dirWith(t *testing.T, id datadir.Identity) *dirhandle.Dir {
	t.Helper()
	dir := t.TempDir()
	if err := datadir.WriteIdentity(dir, id); err != nil {
		t.Fatal(err)
	}
	handle, err := dirhandle.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := handle.Close(); err != nil {
			t.Error(err)
		}
	})
	return handle
}

// kubeadm reset may empty the directory before the member has recorded its removal.
func TestEmptiedDirectoryGetsNoIdentity(t *testing.T) {
	id := datadir.Identity{Format: pdpb.LevelStatic, StoreID: 1, Founders: []pdpb.Store{{ID: 1}}}
	handle := dirWith(t, id)
	dir := handle.Path()
	var stopped error
	a := NewAgent(Config{Dir: handle, Identity: id, Logger: zap.NewNop(), Stop: func(err error) { stopped = err }})
	if err := os.Remove(filepath.Join(dir, datadir.IdentityFile)); err != nil {
		t.Fatal(err)
	}
	emptied := time.Unix(1, 0)
	if err := os.Chtimes(dir, emptied, emptied); err != nil {
		t.Fatal(err)
	}
	err := a.update(func(id datadir.Identity) datadir.Identity { id.Starts++; return id })
	if !errors.Is(err, fs.ErrNotExist) || stopped == nil {
		t.Errorf("the update returned %v, and the node stopped with %v", err, stopped)
	}
	if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
		t.Errorf("the directory holds %v (%v)", left, err)
	}
	if info, err := os.Stat(dir); err != nil || !info.ModTime().Equal(emptied) {
		t.Errorf("the directory briefly held a file, which a kill would have left (%v)", err)
	}
}
