package dirhandle

import (
	"errors"
	"io/fs"
	"os"
	"testing"
)

func TestFolderNoticesWhenItsNameLeadsElsewhere(t *testing.T) {
	for _, tt := range []struct {
		name, folder string
		change       func(*Folder) error
		missing      bool
	}{
		{"link deleted", "link", func(*Folder) error { return os.Remove("data/link") }, true},
		{"link changed", "link", func(*Folder) error { return errors.Join(os.Remove("data/link"), os.Symlink("../copy", "data/link")) }, true},
		{"target moved", "link", func(*Folder) error { return os.Rename("disk", "aside") }, true},
		{"moved", "plain", func(*Folder) error { return os.Rename("data/plain", "aside") }, true},
		{"replaced", "plain", func(*Folder) error {
			return errors.Join(os.Rename("data/plain", "aside"), os.Rename("copy", "data/plain"))
		}, true},
		{"parent moved, link deleted", "link", func(*Folder) error { return errors.Join(os.Rename("data", "aside"), os.Remove("aside/link")) }, true},
		{"parent moved", "plain", func(*Folder) error { return os.Rename("data", "aside") }, false},
		{"parent and target moved", "link", func(*Folder) error { return errors.Join(os.Rename("data", "aside"), os.Rename("disk", "disk2")) }, false},
		{"moved, with a link in its place", "plain", func(*Folder) error {
			return errors.Join(os.Rename("data/plain", "aside"), os.Symlink("../aside", "data/plain"))
		}, false},
		{"renumbered by the file system", "plain", func(f *Folder) error { f.id.Load().inode++; return nil }, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			must := func(errs ...error) {
				t.Helper()
				if err := errors.Join(errs...); err != nil {
					t.Fatal(err)
				}
			}
			must(os.MkdirAll("data/plain", 0o700), os.Mkdir("disk", 0o700), os.Mkdir("copy", 0o700), os.Symlink("../disk", "data/link"))
			file := "data/" + tt.folder + "/file"
			must(os.WriteFile(file, nil, 0o600), os.WriteFile("copy/file", nil, 0o600))
			parent, err := Open("data")
			must(err)
			defer parent.Close()
			f, err := parent.OpenFolder(tt.folder)
			must(err)
			defer f.Close()

			must(tt.change(f))
			missing, err := f.FindMissing()
			must(err)
			_, err = f.Inode(file)
			if (missing != "") != tt.missing || errors.Is(err, fs.ErrNotExist) != tt.missing {
				t.Errorf("got %q, and %v for its file; want it missing: %t", missing, err, tt.missing)
			}
			names, err := f.EngineFS().List(f.Path())
			if err != nil || len(names) != 1 {
				t.Errorf("the folder holds %q (%v)", names, err)
			}
		})
	}
}
