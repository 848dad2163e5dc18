package restore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"go.uber.org/zap"

	"braid/cmd/internal/backup/etcddir"
	"braid/cmd/internal/base/disk/datadir"
)

// notePath names the file with the fingerprint of the imported database. It is in etcd's folder, so that it outlives
// Braid's files. etcd ignores it, and changes the fingerprint when it runs.
func notePath(dir etcddir.Dir) string { return filepath.Join(dir.Member(), "imported-by-braid") }

// notedFingerprint returns "" if there is no note.
func notedFingerprint(dir etcddir.Dir) (string, error) {
	text, err := os.ReadFile(notePath(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(text)), err
}

// NoteImport marks etcd's files as superseded, once the node that imported them has an identity. r may be nil. A failure
// is only logged, because etcd's folder may be read-only.
func NoteImport(dataDir string, r *datadir.Restored, log *zap.Logger) {
	dir := etcddir.Dir{Data: dataDir}
	if r == nil || r.EtcdFingerprint == "" || !exists(dir.Database()) {
		return
	}
	noted, err := notedFingerprint(dir)
	if err != nil || noted != r.EtcdFingerprint {
		err = datadir.ReplaceFile(notePath(dir), []byte(r.EtcdFingerprint+"\n"))
	}
	if err != nil {
		log.Warn("failed to mark etcd's files as imported; move them away, or this node imports them again if it loses its own",
			zap.String("path", dir.Member()), zap.Error(err))
	}
}

// checkNotLost keeps a node that has lost its identity from going back to the state of its import.
func (im *Import) checkNotLost() error {
	if exists(im.Dir.Data, datadir.IdentityFile) || !exists(im.Dir.Database()) {
		return nil
	}
	noted, err := notedFingerprint(im.Dir)
	if err != nil || noted == "" {
		return err
	}
	now, err := im.Dir.Fingerprint()
	if err != nil || now != noted {
		return err
	}
	return fmt.Errorf("etcd's files in %s were imported before, and Braid's files with the later writes are missing: bring those back, "+
		"or move the data directory aside and replace the member or restore a backup; to import the old state again on purpose, "+
		"move away what is left of %s, %s and %s, and delete %s", im.Dir.Member(), datadir.RestoredFile, datadir.StateDir, im.ownWAL(), notePath(im.Dir))
}
