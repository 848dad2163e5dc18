package objstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/objstore/objstoretest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return v
	}
}

func random(seed byte, size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func names(t *testing.T, s objstore.Store, prefix, after string) (list []string) {
	t.Helper()
	for o, err := range s.List(t.Context(), prefix, after) {
		check(t, err)
		list = append(list, o.Name)
	}
	return list
}

func expect(t *testing.T, s objstore.Store, name string, want []byte) {
	t.Helper()
	if got, err := objstore.Get(t.Context(), s, name); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s: got %d bytes that are not the %d written; error: %v", name, len(got), len(want), err)
	}
}

func expectAbsent(t *testing.T, s objstore.Store, name string) {
	t.Helper()
	if _, err := objstore.Get(t.Context(), s, name); !errors.Is(err, fs.ErrNotExist) || slices.Contains(names(t, s, "", ""), name) {
		t.Fatalf("%s should be absent: %v", name, err)
	}
}

func begin(ctx context.Context, t *testing.T, s objstore.Store, name string, data []byte) objstore.Writer {
	t.Helper()
	w := must(s.Create(ctx, name))(t)
	must(w.Write(data))(t)
	return w
}

func TestDir(t *testing.T) {
	testStore(t, func(t *testing.T) objstore.Store {
		s := objstore.Dir(filepath.Join(t.TempDir(), "new", "dir"))
		check(t, objstore.Prepare(s))
		return s
	}, 100)
}

// A missing directory may be on a volume that is not mounted.
func TestDirIsNotMadeByAWrite(t *testing.T) {
	parent := t.TempDir()
	err := objstore.Put(t.Context(), objstore.Dir(filepath.Join(parent, "gone")), "a/b", nil)
	if left := must(os.ReadDir(parent))(t); !errors.Is(err, fs.ErrNotExist) || len(left) > 0 {
		t.Errorf("got %v, and made %v", err, left)
	}
}

func TestMemory(t *testing.T) {
	testStore(t, func(*testing.T) objstore.Store { return &objstoretest.Memory{} }, 100)
}

func TestSub(t *testing.T) {
	testStore(t, func(*testing.T) objstore.Store {
		m := &objstoretest.Memory{}
		m.Set("dir0", nil)
		m.Set("dir-/a", nil)
		return objstore.Sub(m, "dir")
	}, 100)
}

func TestEncrypted(t *testing.T) {
	keys, _ := newKeys(t)
	testStore(t, func(*testing.T) objstore.Store { return objstore.Encrypted(&objstoretest.Memory{}, keys) }, 0, 64<<10, 64<<10+1)
}

// testStore checks the contract of Store with objects of each size.
func testStore(t *testing.T, newStore func(*testing.T) objstore.Store, sizes ...int) {
	for _, size := range sizes {
		t.Run(fmt.Sprintf("lifecycle/%d", size), func(t *testing.T) { testLifecycle(t, newStore(t), size) })
		t.Run(fmt.Sprintf("race/%d", size), func(t *testing.T) { testRace(t, newStore(t), size) })
	}
	t.Run("list", func(t *testing.T) { testList(t, newStore(t)) })
	t.Run("names", func(t *testing.T) {
		s := newStore(t)
		for _, name := range []string{"../x", "a/../../x", "a//b", "a/", ".upload-1"} {
			_, openErr := s.Open(t.Context(), name)
			for _, err := range []error{openErr, objstore.Put(t.Context(), s, name, nil), s.Delete(t.Context(), name)} {
				if err == nil || !strings.Contains(err.Error(), "invalid object name") {
					t.Errorf("%q: %v", name, err)
				}
			}
		}
	})
}

func testLifecycle(t *testing.T, s objstore.Store, size int) {
	const name = "a/b c+%41&ü"
	ctx, data := t.Context(), random(1, size)
	aborted := begin(ctx, t, s, name, data)
	check(t, aborted.Abort())
	cancellable, cancel := context.WithCancel(ctx)
	cancelled := begin(cancellable, t, s, name, data)
	cancel()
	if aborted, cancelled := aborted.Commit(), cancelled.Commit(); aborted == nil || !errors.Is(cancelled, context.Canceled) {
		t.Errorf("commit after an abort: %v; after a cancellation: %v", aborted, cancelled)
	}
	first, second := begin(ctx, t, s, name, data), begin(ctx, t, s, name, data)
	expectAbsent(t, s, name)
	check(t, errors.Join(first.Commit(), first.Abort()))
	if err := second.Commit(); !errors.Is(err, objstore.ErrExists) {
		t.Errorf("second writer, with the same content: %v", err)
	}
	check(t, s.Sweep(ctx, "", time.Now().Add(time.Minute)))
	expect(t, s, name, data)
	for o, err := range s.List(ctx, "", "") {
		if err != nil || o.Name != name || o.Size < int64(size) || o.Modified.IsZero() {
			t.Errorf("listed %+v, %v", o, err)
		}
	}
	check(t, errors.Join(s.Delete(ctx, name), s.Delete(ctx, name)))
	expectAbsent(t, s, name)
	check(t, objstore.Put(ctx, s, name, []byte("new")))
	expect(t, s, name, []byte("new"))
}

func testRace(t *testing.T, s objstore.Store, size int) {
	errs := make([]error, 3)
	var writers []objstore.Writer
	for i := range errs {
		writers = append(writers, begin(t.Context(), t, s, "x", random(byte(i), size)))
	}
	var wg sync.WaitGroup
	for i, w := range writers {
		wg.Go(func() { errs[i] = w.Commit() })
	}
	wg.Wait()
	winner := slices.Index(errs, nil)
	for i, err := range errs {
		if i != winner && !errors.Is(err, objstore.ErrExists) || winner < 0 {
			t.Fatalf("results of the writers: %v", errs)
		}
	}
	expect(t, s, "x", random(byte(winner), size))
}

func testList(t *testing.T, s objstore.Store) {
	all := []string{"a/1", "a/2/x", "a/2/y", "a/3", "a0", "ab/1", "b"}
	for _, name := range all {
		check(t, objstore.Put(t.Context(), s, name, []byte(name)))
	}
	for _, prefix := range []string{"", "a", "a/", "a/2", "a/2/", "a/2/x", "c/"} {
		for _, after := range append([]string{"", "a", "a/", "a/2", "a/2/", "a/2/xx", "a/25/x", "a/4", "c"}, all...) {
			want := slices.DeleteFunc(slices.Clone(all), func(n string) bool { return !strings.HasPrefix(n, prefix) || n <= after })
			if got := names(t, s, prefix, after); !slices.Equal(got, want) {
				t.Errorf("prefix %q after %q: got %q, want %q", prefix, after, got, want)
			}
		}
	}
	for range s.List(t.Context(), "", "") {
		break // the runtime panics if the iterator continues
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var last error
	for _, last = range s.List(ctx, "", "") {
	}
	if !errors.Is(last, context.Canceled) {
		t.Errorf("a cancelled listing ended with %v", last)
	}
}

func TestDirListsInByteOrder(t *testing.T) {
	s, want := objstore.Dir(t.TempDir()), []string{"a-1", "a.json", "a/1", "a0"}
	for _, name := range want {
		check(t, objstore.Put(t.Context(), s, name, nil))
	}
	if got := names(t, s, "", ""); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestDirSweep(t *testing.T) {
	s := objstore.Dir(t.TempDir())
	testSweep(t, s, 10)
	for _, name := range names(t, s, "", "") {
		check(t, s.Delete(t.Context(), name))
	}
	if left := must(os.ReadDir(s.String()))(t); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func testSweep(t *testing.T, s objstore.Store, size int) {
	ctx, data := t.Context(), random(1, size)
	young, old, outside := begin(ctx, t, s, "a/young", data), begin(ctx, t, s, "a/old", data), begin(ctx, t, s, "b/x", data)
	check(t, s.Sweep(ctx, "", time.Now().Add(-time.Hour)))
	check(t, young.Commit())
	check(t, s.Sweep(ctx, "a/", time.Now().Add(time.Minute)))
	check(t, outside.Commit())
	if err := old.Commit(); err == nil || errors.Is(err, objstore.ErrExists) {
		t.Errorf("commit of a swept upload: %v", err)
	}
	expectAbsent(t, s, "a/old")
	expect(t, s, "a/young", data)
}

func newKeys(t *testing.T) (keys objstore.Keys, file string) {
	file = filepath.Join(t.TempDir(), "key")
	must(objstore.GenerateKey(file))(t)
	return must(objstore.LoadKeys(nil, file))(t), file
}

func TestKeyErrors(t *testing.T) {
	first, _ := newKeys(t)
	second, _ := newKeys(t)
	wrong, _ := newKeys(t)
	public := must(objstore.LoadKeys(append(first.Recipients(), second.Recipients()...), ""))(t)
	m, secret := &objstoretest.Memory{}, []byte("the secret value")
	m.Set("plain", secret)
	check(t, objstore.Put(t.Context(), objstore.Encrypted(m, public), "encrypted", secret))
	if bytes.Contains(m.Objects()["encrypted"], secret) {
		t.Error("the value is in the clear")
	}
	for i, c := range []struct {
		name string
		keys objstore.Keys
		want error
	}{
		{"encrypted", first, nil},
		{"encrypted", second, nil},
		{"encrypted", wrong, objstore.ErrWrongKey},
		{"encrypted", public, objstore.ErrKeyMissing},
		{"encrypted", objstore.Keys{}, objstore.ErrKeyMissing},
		{"plain", first, objstore.ErrNotEncrypted},
		{"plain", objstore.Keys{}, nil},
	} {
		got, err := objstore.Get(t.Context(), objstore.Encrypted(m, c.keys), c.name)
		if !errors.Is(err, c.want) || err == nil && !bytes.Equal(got, secret) {
			t.Errorf("case %d: got %q, %v; want %v", i, got, err, c.want)
		}
	}
}

// A reader must not take a cut at the boundary of a chunk for the end.
func TestEncryptedTruncation(t *testing.T) {
	const chunk, tag = 64 << 10, 16
	keys, _ := newKeys(t)
	m := &objstoretest.Memory{}
	s := objstore.Encrypted(m, keys)
	check(t, objstore.Put(t.Context(), s, "x", random(1, 2*chunk)))
	whole := m.Objects()["x"]
	for _, size := range []int{0, 30, len(whole) - 2*(chunk+tag) - 16, len(whole) - 2*(chunk+tag), len(whole) - chunk - tag, len(whole) - 1} {
		m.Set("x", whole[:size])
		if _, err := objstore.Get(t.Context(), s, "x"); err == nil || errors.Is(err, io.EOF) {
			t.Errorf("%d of %d bytes: %v", size, len(whole), err)
		}
	}
}

func TestPrivateKeysStayPrivate(t *testing.T) {
	_, file := newKeys(t)
	content := must(os.ReadFile(file))(t)
	if _, err := objstore.GenerateKey(file); !errors.Is(err, fs.ErrExist) || !bytes.Equal(must(os.ReadFile(file))(t), content) {
		t.Errorf("generating over a key: %v", err)
	}
	if mode := must(os.Stat(file))(t).Mode(); mode != 0o600 {
		t.Errorf("mode %v", mode)
	}
	private := strings.Split(string(content), "\n")[1]
	_, asRecipient := objstore.LoadKeys([]string{private}, "")
	_, asFileName := objstore.LoadKeys(nil, private)
	check(t, os.WriteFile(file, []byte("key="+private), 0o600))
	_, malformed := objstore.LoadKeys(nil, file)
	for _, err := range []error{asRecipient, asFileName, malformed} {
		if err == nil || strings.Contains(err.Error(), private[20:40]) {
			t.Errorf("got %v", err)
		}
	}
}
