package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/objstore/objstoretest"
)

func TestDestinationIsEmptied(t *testing.T) {
	store := &objstoretest.Memory{}
	w, err := CreateIn(t.Context(), store, Options{RangeBytes: 40})
	check(t, err)
	for _, resp := range sample(5, 3) {
		check(t, w.add(resp))
	}
	check(t, store.Delete(t.Context(), authFile))
	if _, err := w.save(replay(nil)); err == nil || !strings.Contains(err.Error(), authFile+" is missing") {
		t.Errorf("got %v", err)
	}
}

func TestAnotherBackupAppearsInTheDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "backup")
	w, err := Create(dir, Options{RangeBytes: 40})
	check(t, err)
	for _, resp := range sample(5, 3) {
		check(t, w.add(resp))
	}
	check(t, os.Rename(dir, dir+".away"))
	_, err = Save(dir, replay(sample(9, 3)), Options{RangeBytes: 40})
	check(t, err)
	if _, err := w.save(replay(nil)); err == nil || !strings.Contains(err.Error(), "replaced during the backup") {
		t.Errorf("got %v", err)
	}
	if r, err := verifyIn(t.Context(), objstore.Dir(dir), objstore.Keys{}); err != nil || r.Revision != 9 {
		t.Errorf("the other backup: %v", err)
	}
}
