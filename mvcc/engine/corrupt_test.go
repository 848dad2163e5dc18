package engine

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"braid/mvcc"
)

func succeeds(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func commitVersions(t *testing.T, e *Engine, versions ...mvcc.Version) {
	t.Helper()
	b := e.NewBatch()
	for i := range versions {
		succeeds(t, b.Put(&versions[i]))
	}
	succeeds(t, errors.Join(b.Commit(), b.Close()))
}

// blobVersion has an incompressible value that goes into a blob file.
func blobVersion(i int) mvcc.Version {
	v := mvcc.Version{Key: fmt.Appendf(nil, "key%03d", i), Mod: mvcc.Revision(i + 2), Create: mvcc.Revision(i + 2), Version: 1, Value: make([]byte, 1000)}
	rand.NewChaCha8([32]byte{byte(i)}).Read(v.Value)
	return v
}

// closedStore returns a store with three tables and one blob file, and the file with the suffix that holds the versions.
func closedStore(t *testing.T, suffix string) (dir, file string) {
	dir = t.TempDir()
	e, err := Open(Options{Dir: dir, ReturnFailures: true})
	succeeds(t, err)
	for i := range 100 {
		commitVersions(t, e, blobVersion(i))
	}
	succeeds(t, e.Close())
	files, err := filepath.Glob(filepath.Join(dir, "*"+suffix))
	succeeds(t, err)
	return dir, files[len(files)-1]
}

// flipAt counts a negative offset from the end.
func flipAt(offset int) func(string) error {
	return func(path string) error {
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		data[(offset+len(data))%len(data)] ^= 1
		return os.WriteFile(path, data, 0o600)
	}
}

func scanIntact(t *testing.T, r mvcc.Reader) error {
	i := 0
	return r.Scan(mvcc.Span{}, mvcc.Latest, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
		if want := blobVersion(i); !bytes.Equal(v.Key, want.Key) || !bytes.Equal(v.Value, want.Value) {
			t.Errorf("result %d is wrong: key %q", i, v.Key)
		}
		i++
		return true
	})
}

func TestCorruptionIsReported(t *testing.T) {
	finders := map[string]func(*testing.T, *Engine){
		"read": func(t *testing.T, e *Engine) {
			if err := scanIntact(t, e); !errors.Is(err, mvcc.ErrCorrupt) {
				t.Errorf("scan: %v", err)
			}
		},
		"digest": func(t *testing.T, e *Engine) {
			s, err := e.Snapshot()
			succeeds(t, err)
			defer s.Close()
			if _, err := s.Digest(mvcc.Span{}, 0, 0, unpaced); !errors.Is(err, mvcc.ErrCorrupt) {
				t.Errorf("digest: %v", err)
			}
		},
	}
	for _, suffix := range []string{".sst", blobSuffix} {
		for place, offset := range map[string]int{"block": 100, "footer": -3} {
			for name, find := range finders {
				t.Run(suffix+"/"+place+"/"+name, func(t *testing.T) {
					dir, file := closedStore(t, suffix)
					succeeds(t, flipAt(offset)(file))
					reported := make(chan error, 2)
					if e, err := Open(Options{Dir: dir, ReturnFailures: true, OnCorrupt: func(err error) { reported <- err }}); err == nil {
						find(t, e)
						if e.Close() == nil {
							t.Error("the engine did not fail")
						}
					}
					if len(reported) != 1 || !errors.Is(<-reported, mvcc.ErrCorrupt) {
						t.Error("OnCorrupt was not called once with ErrCorrupt")
					}
				})
			}
		}
	}
}

// Pebble rewrites a blob file that is mostly garbage, and would panic on its damage.
func TestCorruptionFoundByBlobRewrite(t *testing.T) {
	dir, file := closedStore(t, blobSuffix)
	succeeds(t, flipAt(100)(file))
	reported := make(chan error, 1)
	e, err := Open(Options{Dir: dir, ReturnFailures: true, OnCorrupt: func(err error) { reported <- err }})
	succeeds(t, err)
	defer e.Close()
	for i := 10; i < 100; i++ {
		v := blobVersion(i)
		succeeds(t, e.db.Delete(appendMetadata(appendPrefix(nil, v.Key), &v), pebble.NoSync))
	}
	t.Log(e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	select {
	case err := <-reported:
		t.Log(err)
	case <-time.After(3 * time.Minute):
		t.Fatal("the damage was not reported")
	}
}

func TestInspectorFindsDamage(t *testing.T) {
	for name, damage := range map[string]func(string) error{
		"intact": nil, "block": flipAt(100), "footer": flipAt(-3), "missing": os.Remove,
		"truncated": func(path string) error { return os.Truncate(path, 200) },
	} {
		for _, suffix := range []string{".sst", blobSuffix} {
			t.Run(name+suffix, func(t *testing.T) {
				dir, file := closedStore(t, suffix)
				var want error
				if damage != nil {
					want = mvcc.ErrCorrupt
					succeeds(t, damage(file))
				}
				in, err := Inspect(nil, dir)
				succeeds(t, err)
				if len(in.Files()) != 4 {
					t.Errorf("files: %v", in.Files())
				}
				for _, f := range in.Files() {
					if err := in.VerifyFile(t.Context(), f); f.Name != filepath.Base(file) {
						succeeds(t, err)
					} else if !errors.Is(err, want) {
						t.Errorf("%s: %v, want %v", f.Name, err, want)
					}
				}
				if err := in.VerifySpan(mvcc.Span{}, func(*mvcc.Version) error { return nil }); !errors.Is(err, want) {
					t.Errorf("VerifySpan: %v, want %v", err, want)
				}
				succeeds(t, in.Close())
			})
		}
	}
}

func TestDigest(t *testing.T) {
	e, err := Open(Options{Dir: t.TempDir(), ReturnFailures: true})
	succeeds(t, err)
	defer e.Close()
	put := func(key string, rev mvcc.Revision, value string) mvcc.Version {
		return mvcc.Version{Key: []byte(key), Mod: rev, Create: rev, Version: 1, Value: []byte(value)}
	}
	span := mvcc.Span{End: []byte("x")}
	digest := func() Digest {
		s, err := e.Snapshot()
		succeeds(t, err)
		defer s.Close()
		d, err := s.Digest(span, 6, 9, unpaced)
		succeeds(t, err)
		return d
	}
	commitVersions(t, e, put("a", 2, "1"), put("a", 3, "2"), put("b", 4, "1"), mvcc.Version{Key: []byte("b"), Mod: 5}, put("a", 7, "3"), put("a", 8, "4"))
	want := digest()
	commitVersions(t, e, put("z", 9, "outside"), put("a", 10, "later"))
	st, err := collect(t.Context(), e, span, 0, 6)
	if err != nil || st.Removed != 3 || digest() != want {
		t.Fatalf("after later writes and GC (%+v, %v): %x, want %x", st, err, digest(), want)
	}
	for _, v := range []mvcc.Version{put("a", 3, "at the floor"), put("a", 7, "history"), put("a", 8, "current"), put("b", 4, "revived")} {
		before := digest()
		if commitVersions(t, e, v); digest().Versions == before.Versions {
			t.Errorf("the digest missed the change %q", v.Value)
		}
	}
	b := e.NewBatch()
	succeeds(t, errors.Join(b.SetRecord(mvcc.RecordKey{Kind: mvcc.RecordLease, At: []byte("a"), ID: 1}, []byte{1}), b.Commit(), b.Close()))
	if digest().Records == want.Records {
		t.Error("the digest missed a record")
	}
}
