package pitr

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// volume is a repository behind a symbolic link, which changes in one step as a mount does.
type volume struct {
	*repository
	link, disk, work string
}

func newVolume(t *testing.T) *volume {
	v := &volume{link: filepath.Join(t.TempDir(), "mnt"), disk: t.TempDir(), work: "--work-dir=" + t.TempDir()}
	v.repository = &repository{t: t, location: filepath.Join(v.link, "repository")}
	v.mount(v.disk)
	return v
}

func (v *volume) mount(dir string) {
	tc.Must(v.t, os.Symlink(dir, v.link+".new"))
	tc.Must(v.t, os.Rename(v.link+".new", v.link))
}

// files returns the contents of the objects below dir.
func files(t *testing.T, dir string) map[string]string {
	all := map[string]string{}
	tc.Must(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && !strings.HasPrefix(e.Name(), ".upload-") {
			all[path] = string(tc.Value(os.ReadFile(path))(t))
		}
		return err
	}))
	return all
}

func (b *backup) awaitLog(text string) {
	b.T.Helper()
	b.awaitMetric("braid_backup_revision", patience, func(float64) bool { return strings.Contains(b.Output(), text) })
}

func TestVolumeIsUnmounted(t *testing.T) {
	source, v := newBraid(t, 1).start(), newVolume(t)
	first := source.put("k", "first")
	v.refuses("has disappeared", "backup", continuous(source, v.work, "--require-repository")...)
	b := v.backup(source, v.work).await(first)
	b.awaitLog("assuming that it is new")
	for _, keepsDirectory := range []bool{false, true} {
		bare := t.TempDir()
		if keepsDirectory {
			tc.Must(t, os.Mkdir(filepath.Join(bare, "repository"), 0o700))
		}
		v.mount(bare)
		away := source.put("k", "away")
		b.awaitLog("the repository has disappeared")
		v.mount(v.disk)
		b.await(away)

		v.mount(bare)
		b.kill()
		v.refuses("run once with --new-repository", "backup", continuous(source, v.work)...)
		if _, err := os.Stat(v.location); len(files(t, bare)) > 0 || (err == nil) != keepsDirectory {
			t.Errorf("the mount point has %v: %v", files(t, bare), err)
		}
		v.mount(v.disk)
		b = v.backup(source, v.work, "--require-repository").await(source.put("k", "back"))
	}
	b.stop()
	v.run("backup", "--verify")
	v.expect("k=first", toRevision(first))
}

// A start that knows no earlier run begins a repository below the mount, which must not leak into the real one.
func TestVolumeIsMountedLate(t *testing.T) {
	source, v := newBraid(t, 1).start(), newVolume(t)
	first := source.put("k", "first")
	v.backup(source).await(first).stop()
	before := files(t, v.disk)
	v.mount(t.TempDir())
	b := v.backup(source, v.work)
	for i := range 20 {
		b.await(source.put("k", fmt.Sprint(i)))
	}
	v.mount(v.disk)
	b.exits(1, "replaced by another one")
	v.refuses("replaced by another one", "backup", continuous(source, v.work)...)
	if !maps.Equal(before, files(t, v.disk)) {
		t.Error("the repository was changed")
	}
	v.backup(source, v.work, "--new-repository").await(source.put("k", "last")).stop()
	v.backup(source, v.work).await(source.put("k", "again")).stop()
	v.run("backup", "--verify")
	v.expect("k=first", toRevision(first))
}

func TestNewRepositoryAssumesNothing(t *testing.T) {
	source, v := newBraid(t, 1).start(), newVolume(t)
	b := v.backup(source, v.work, "--new-repository").await(source.put("k", "1"))
	if b.stop(); strings.Contains(b.Output(), "assuming") {
		t.Error(b.Output())
	}
}

func TestVolumeIsAnOlderCopy(t *testing.T) {
	source, v, older := newBraid(t, 1).start(), newVolume(t), t.TempDir()
	v.backup(source, v.work).await(source.put("k", "1")).stop()
	tc.Must(t, os.CopyFS(older, os.DirFS(v.disk)))
	before := files(t, older)
	b := v.backup(source, v.work).await(source.put("k", "2"))
	v.mount(older)
	b.exits(1, "an older copy")
	v.refuses("an older copy", "backup", continuous(source, v.work)...)
	if !maps.Equal(before, files(t, older)) {
		t.Error("the copy was changed")
	}
}

func TestOneOffBackupNamesAMissingParent(t *testing.T) {
	source, v := newBraid(t, 1).start(), newVolume(t)
	v.location = filepath.Join(v.location, "monday")
	v.command("backup", "--endpoints", source.Endpoints()[0]).Succeeds("assuming that it is new")
	tc.Value(os.Stat(v.location))(t)
}
