package recovery

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

func toBackup(ctx context.Context, o Options) error {
	r, err := Prepare(ctx, o)
	if err != nil {
		return err
	}
	_, err = r.SaveBackup(ctx)
	return errors.Join(err, r.Close())
}

// describeBackup lists each range with its keys.
func describeBackup(t *testing.T, dir string) (got string) {
	b, err := backup.Open(dir)
	must(t, err)
	for i, r := range b.Ranges {
		got += fmt.Sprintf("[%s]", r.Start)
		must(t, b.ReadRange(t.Context(), i, func(v *mvcc.Version) error { got += fmt.Sprintf(" %s@%d ", v.Key, v.Mod); return nil }))
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != len(b.Ranges)+3 {
		t.Errorf("the backup has the files %v, %v", files, err)
	}
	return got
}

func TestRecoverToBackup(t *testing.T) {
	s := newStory()
	s.order(2, regionpb.Entry{Split: &regionpb.Split{Key: []byte("f"), Child: 5, Auto: true}})
	s.order(5, put("g", 0))
	dir, other := s.write(t, disk{stateless: 2}), s.write(t, disk{stateless: 3})
	before, otherBefore := checksums(t, dir), checksums(t, other)
	intact := func(when string) {
		t.Helper()
		if !maps.Equal(checksums(t, dir), before) || !maps.Equal(checksums(t, other), otherBefore) {
			t.Fatalf("a data directory differs %s", when)
		}
	}
	dest, link := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "link")
	failed := func(ctx context.Context, o Options, want string) {
		t.Helper()
		if err := toBackup(ctx, o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if _, err := os.Stat(o.Backup); !errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("after %q, the destination remains: %v", want, err)
		}
	}
	must(t, os.Symlink(filepath.Join(other, "wal"), link))
	failed(t.Context(), Options{Dir: dir, Backup: filepath.Join(dir, "a/b")}, "inside data directory")
	failed(t.Context(), Options{Dir: dir, From: []string{other}, Backup: filepath.Join(link, "b")}, "inside data directory")
	failed(t.Context(), Options{Dir: dir, Backup: dest}, "no replica")
	for _, cancelAt := range []string{"opening", "replaying", "counting", "copying"} {
		ctx, cancel := context.WithCancel(t.Context())
		failed(ctx, Options{Dir: dir, From: []string{other}, Backup: dest, Progress: func(stage string, _, _ int64) {
			if strings.HasPrefix(stage, cancelAt) {
				intact("while " + stage)
				cancel()
			}
		}}, context.Canceled.Error())
		cancel()
	}

	must(t, toBackup(t.Context(), Options{Dir: dir, From: []string{other}, Backup: dest}))
	if err := toBackup(t.Context(), Options{Dir: dir, From: []string{other}, Backup: dest}); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("a second recovery to the same directory: %v", err)
	}
	if got, want := describeBackup(t, dest), "[] a@2  b@3  g@5 [m][t] x@3  z@4 "; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	res, err := restore.Run(t.Context(), dest, t.TempDir(), restore.Options{})
	if must(t, err); res.Revision < 5+1_000_000_000 || res.Floor != res.Revision {
		t.Errorf("restored at revision %d, compacted at %d", res.Revision, res.Floor)
	}

	partial := t.TempDir()
	must(t, toBackup(t.Context(), Options{Dir: dir, Backup: partial, AcceptLoss: []pdpb.RegionID{2, 5}}))
	if got, want := describeBackup(t, partial), "[][m][t] x@3  z@4 "; got != want {
		t.Errorf("with a loss: got %q, want %q", got, want)
	}
	intact("at the end")

	recovered(t, Options{Dir: dir, From: []string{other}})
	if r, err := datadir.ReadRestored(dir); err != nil || fmt.Sprintf("%s %s", r.SplitKeys, r.AutoSplitKeys) != "[f m t] [f]" {
		t.Errorf("a recovery in place recorded %+v, %v", r, err)
	}
}
