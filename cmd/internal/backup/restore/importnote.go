package restore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
)

// notePath names the file with the fingerprint of the imported database. It is in etcd's folder, so that it outlives
// Braid's files. etcd ignores it, and changes the fingerprint when it runs.
func (im *Import) notePath() string { return filepath.Join(im.Dir.Member(), "imported-by-braid") }

// notedFingerprint returns "" if there is no note.
func (im *Import) notedFingerprint() (string, error) {
	text, err := os.ReadFile(im.notePath())
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(text)), err
}

// noteImport only warns if it fails, because etcd's folder may be read-only.
func (im *Import) noteImport(fingerprint string) {
	noted, err := im.notedFingerprint()
	if err != nil || noted != fingerprint {
		err = datadir.ReplaceFile(im.notePath(), []byte(fingerprint+"\n"))
	}
	if err != nil {
		im.Logger.Warn("failed to mark etcd's files as imported; move them away, or this node imports them again if it loses its own",
			zap.String("path", im.Dir.Member()), zap.Error(err))
	}
}

// checkNotImported keeps a node that has lost its files from going back to the state of its import.
func (im *Import) checkNotImported() error {
	noted, err := im.notedFingerprint()
	if err != nil || noted == "" {
		return err
	}
	now, err := im.Dir.Fingerprint()
	if err != nil || now != noted {
		return err
	}
	return fmt.Errorf("etcd's files in %s were imported before, and Braid's files with the later writes are gone: bring those back, "+
		"or move that folder away and replace the member or restore a backup; to import the old state again on purpose, delete %s", im.Dir.Member(), im.notePath())
}
