package peering

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/disk/datadir"
	"braid/pd/pdpb"
)

// dirWith returns a data directory with the identity.
func dirWith(t *testing.T, id datadir.Identity) string {
	t.Helper()
	dir := t.TempDir()
	if err := datadir.WriteIdentity(dir, id); err != nil {
		t.Fatal(err)
	}
	return dir
}

// kubeadm reset may empty the directory before the member has recorded its removal.
func TestEmptiedDirectoryGetsNoIdentity(t *testing.T) {
	id := datadir.Identity{Format: pdpb.LevelStatic, StoreID: 1, Founders: []pdpb.Store{{ID: 1}}}
	dir := dirWith(t, id)
	var stopped error
	a := NewAgent(Config{Dir: dir, Identity: id, Logger: zap.NewNop(), Stop: func(err error) { stopped = err }})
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
