package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/objstore/objstoretest"
)

func replay(list []*response) func() (*response, error) {
	return func() (resp *response, err error) {
		if len(list) == 0 {
			return nil, io.EOF
		}
		resp, list = list[0], list[1:]
		return resp, nil
	}
}

func verifyIn(ctx context.Context, s objstore.Store, keys objstore.Keys) (*Reader, error) {
	r, err := OpenIn(ctx, s, keys)
	if err != nil {
		return nil, err
	}
	return r, r.Verify(ctx, func(_, _ int64) {})
}

// Each step fails in turn. Before every step, the store is as a kill would leave it.
func TestFailureAtEveryStep(t *testing.T) {
	injected := errors.New("injected")
	for failAt := 1; ; failAt++ {
		store, steps, failed := &objstoretest.Memory{}, 0, ""
		store.SetFault(func(op objstoretest.Op, name string) error {
			killed := &objstoretest.Memory{}
			for name, data := range store.Objects() {
				killed.Set(name, data)
			}
			if r, err := verifyIn(t.Context(), killed, objstore.Keys{}); err == nil && r.Revision != 9 ||
				err != nil && !errors.Is(err, ErrIncomplete) && len(killed.Objects()) > 0 {
				t.Errorf("killed before %s %s: %v", op, name, err)
			}
			if steps++; steps != failAt {
				return nil
			}
			failed = string(op) + " " + name
			return injected
		})
		_, err := SaveIn(t.Context(), store, replay(append(sample(5, 3), sample(9, 3)...)), Options{RangeBytes: 40})
		left := store.Objects()
		switch {
		case failed == "":
			if err != nil || len(left) != 5 {
				t.Errorf("without a fault: %d objects, error %v", len(left), err)
			}
			return
		case !errors.Is(err, injected):
			t.Errorf("%s: %v", failed, err)
		case strings.Contains(err.Error(), "is complete"):
			store.SetFault(nil)
			_, err := verifyIn(t.Context(), store, objstore.Keys{})
			check(t, err)
		case len(left) > 0 && failed != "committed "+incompleteFile:
			t.Errorf("%s: %d objects remain", failed, len(left))
		}
	}
}

func TestSecondWriterKeepsOut(t *testing.T) {
	for _, finished := range []bool{false, true} {
		store := &objstoretest.Memory{}
		var first *Writer
		finish := func() {
			_, err := first.save(replay(sample(9, 3)))
			check(t, err)
		}
		// The first writer overtakes the second, which has found the store empty.
		store.SetFault(func(op objstoretest.Op, _ string) (err error) {
			if op == objstoretest.Commit {
				store.SetFault(nil)
				first, err = CreateIn(t.Context(), store, Options{})
				check(t, err)
				if finished {
					finish()
				}
			}
			return nil
		})
		if _, err := SaveIn(t.Context(), store, replay(sample(5, 1)), Options{}); err == nil {
			t.Error("both writers succeeded")
		}
		if !finished {
			finish()
		}
		if r, err := verifyIn(t.Context(), store, objstore.Keys{}); err != nil || r.Revision != 9 || len(store.Objects()) != 4 {
			t.Errorf("finished=%v: %d objects, error %v", finished, len(store.Objects()), err)
		}
	}
}

func TestEncryptedDirectory(t *testing.T) {
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "key")
	_, err := objstore.GenerateKey(file)
	check(t, err)
	keys, err := objstore.LoadKeys(nil, file)
	check(t, err)
	_, err = Save(dir, replay(sample(5, 3)), Options{RangeBytes: 40, Keys: keys})
	check(t, err)
	if _, err := Open(dir); !errors.Is(err, objstore.ErrKeyMissing) {
		t.Errorf("without the key: %v", err)
	}
	files, err := os.ReadDir(dir)
	check(t, err)
	for _, f := range files {
		_, err := verifyIn(t.Context(), objstore.Dir(dir), keys)
		check(t, err)
		path := filepath.Join(dir, f.Name())
		valid, err := os.ReadFile(path)
		check(t, err)
		if !bytes.HasPrefix(valid, []byte("age-encryption.org/v1\n")) {
			t.Errorf("%s is not encrypted", f.Name())
		}
		for _, data := range [][]byte{nil, valid[:len(valid)-1], append(bytes.Clone(valid), 0)} {
			check(t, os.WriteFile(path, data, 0o600))
			if _, err := verifyIn(t.Context(), objstore.Dir(dir), keys); err == nil || !strings.Contains(err.Error(), f.Name()) {
				t.Errorf("%s with %d of %d bytes: %v", f.Name(), len(data), len(valid), err)
			}
		}
		check(t, os.WriteFile(path, valid, 0o600))
	}
}
