package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.uber.org/zap"

	"braid/cmd/internal/backup/etcddir"
	"braid/cmd/internal/backup/etcddir/etcdfixture"
	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
)

const firstWAL = "member/wal/0000000000000000-0000000000000000.wal"

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got error %v, want one with %q", err, text)
	}
}

func importOf(path ...string) *Import {
	return &Import{Dir: etcddir.Dir{Data: filepath.Join(path...)}, Logger: zap.NewNop()}
}

// tree returns the names and contents of everything below dir.
func tree(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	check(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		var data []byte
		if err == nil && !d.IsDir() {
			data, err = os.ReadFile(path)
		}
		files[path] = string(data)
		return err
	}))
	return files
}

// checkFixture compares a data directory with what etcd held.
func checkFixture(t *testing.T, dir string, want *pb.RangeResponse, bump int64) *datadir.Restored {
	t.Helper()
	r, err := datadir.ReadRestored(dir)
	check(t, err)
	floor := mvcc.Revision(5)
	if r.RaiseAbove > 0 {
		floor = r.Revision
	}
	if int64(r.Revision) != want.Header.Revision+bump || r.Floor != floor {
		t.Errorf("revision %d compacted at %d, want %d and %d", r.Revision, r.Floor, want.Header.Revision+bump, floor)
	}
	eng, err := engine.Open(engine.Options{Dir: filepath.Join(dir, datadir.StateDir)})
	check(t, err)
	defer eng.Close()
	var got []*mvccpb.KeyValue
	var attached, leases []int64
	check(t, eng.Scan(mvcc.Span{}, r.Revision, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
		got = append(got, &mvccpb.KeyValue{Key: bytes.Clone(v.Key), Value: bytes.Clone(v.Value), CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version, Lease: v.Lease})
		if v.Lease != 0 {
			attached = append(attached, v.Lease)
		}
		return true
	}))
	check(t, eng.Records(mvcc.RecordLease, mvcc.Span{}, func(k mvcc.RecordKey, _ []byte) bool {
		leases = append(leases, k.ID)
		return true
	}))
	if fmt.Sprint(got) != fmt.Sprint(want.Kvs) || !slices.Equal(leases, attached) {
		t.Errorf("keys %v and leases %v, want %v", got, leases, want.Kvs)
	}
	for _, name := range []string{"auth/authEnabled", "authUsers/alice", "authRoles/app"} {
		if !slices.ContainsFunc(r.Settings, func(s pdpb.Setting) bool { return s.Name == name }) {
			t.Errorf("%s is missing", name)
		}
	}
	return r
}

func checkImport(t *testing.T, im *Import, want *pb.RangeResponse, bump int64) *datadir.Restored {
	t.Helper()
	before := tree(t, im.Dir.Member())
	check(t, im.Run(t.Context()))
	if !maps.Equal(before, tree(t, im.Dir.Member())) {
		t.Error("the import changed etcd's files")
	}
	return checkFixture(t, im.Dir.Data, want, bump)
}

func checkRefusal(t *testing.T, im *Import, text string) {
	t.Helper()
	before := tree(t, im.Dir.Data)
	wantError(t, im.Run(t.Context()), text)
	if !maps.Equal(before, tree(t, im.Dir.Data)) {
		t.Error("a refused import changed the directory")
	}
}

func TestEtcdReleases(t *testing.T) {
	for _, version := range etcdfixture.Versions {
		run := func(name string, test func(t *testing.T, dir string, want *pb.RangeResponse)) {
			t.Run(version+"/"+name, func(t *testing.T) {
				dir, want := etcdfixture.Unpack(t, version)
				test(t, dir, want)
			})
		}
		run("snapshot", func(t *testing.T, dir string, want *pb.RangeResponse) {
			to := t.TempDir()
			_, err := Run(t.Context(), filepath.Join(dir, "snapshot.db"), to, Options{KeepRevision: true})
			check(t, err)
			checkFixture(t, to, want, 0)
		})
		run("killed", func(t *testing.T, dir string, want *pb.RangeResponse) {
			im := importOf(dir, "killed")
			stale, err := Run(t.Context(), im.Dir.Database(), t.TempDir(), Options{SkipHash: true})
			if check(t, err); int64(stale.Revision) >= want.Header.Revision {
				t.Fatal("the fixture has no writes that are only in the WAL")
			}
			r := checkImport(t, im, want, 0)
			if r.RaiseAbove != 0 {
				t.Error("a directory on which etcd has run counts as a restore")
			}
			c := r.Cluster
			if c.ID != want.Header.ClusterId || uint64(c.Self) != want.Header.MemberId || len(c.Founders) != 1 || c.Founders[0].PeerURLs[0] != "unix://peer:1" {
				t.Errorf("cluster %+v, want that of %v", c, want.Header)
			}
		})
		run("long tail", func(t *testing.T, dir string, want *pb.RangeResponse) {
			im := importOf(dir, "killed")
			check(t, os.Rename(filepath.Join(dir, "early.db"), im.Dir.Database()))
			checkImport(t, im, want, 0)
		})
		run("restored", func(t *testing.T, dir string, want *pb.RangeResponse) {
			a, b := checkImport(t, importOf(dir, "restored-a"), want, 0), checkImport(t, importOf(dir, "restored-b"), want, 0)
			if x, y := a.Cluster, b.Cluster; a.Restored != b.Restored || x.ID != y.ID || x.Self == y.Self || len(x.Founders) != 2 || !reflect.DeepEqual(x.Founders, y.Founders) {
				t.Errorf("the members disagree: %+v %+v and %+v %+v", a.Restored, x, b.Restored, y)
			}
			if a.RaiseAbove != a.Revision {
				t.Errorf("the cluster would not raise its revision: %+v", a.Origin)
			}
			if version != "3.4" {
				if r := checkImport(t, importOf(dir, "bumped"), want, 50); r.RaiseAbove != r.Revision {
					t.Errorf("after etcdutl's --bump-revision, the cluster would not raise its revision: %+v", r.Origin)
				}
			}
		})
		run("clustered", func(t *testing.T, dir string, want *pb.RangeResponse) {
			im := importOf(dir, "clustered")
			checkRefusal(t, im, migrationSteps)
			im.ForceNewCluster = true
			r := checkImport(t, im, want, 0)
			if c := r.Cluster; len(c.Founders) != 1 || c.Founders[0].ID != c.Self || r.RaiseAbove != r.Revision {
				t.Errorf("forced cluster %+v with %+v, want one member that raises the revision", c, r.Origin)
			}
		})
	}
}

func TestImportFaults(t *testing.T) {
	editWAL := func(t *testing.T, im *Import, edit func([]byte) []byte) {
		path := filepath.Join(im.Dir.Data, firstWAL)
		data, err := os.ReadFile(path)
		check(t, err)
		check(t, os.WriteFile(path, edit(data), 0o600))
	}
	for name, test := range map[string]func(*testing.T, *Import, *pb.RangeResponse){
		"interrupted": func(t *testing.T, im *Import, want *pb.RangeResponse) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if err := im.Run(ctx); !errors.Is(err, context.Canceled) {
				t.Errorf("cancelled import: %v", err)
			}
			for _, name := range []string{"config", ".restoring/etcd.db", ".restoring/restored.json", ".restoring/state/FORMAT", "state/FORMAT"} {
				path := filepath.Join(im.Dir.Data, name)
				check(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("x"), 0o600)))
			}
			checkImport(t, im, want, 0)
			if !exists(im.Dir.Data, "config") {
				t.Error("the import removed an unrelated file")
			}
		},
		"store without identity": func(t *testing.T, im *Import, _ *pb.RangeResponse) {
			check(t, os.Mkdir(filepath.Join(im.Dir.Data, datadir.StateDir), 0o700))
			checkRefusal(t, im, "without identity.json")
		},
		"etcd is running": func(t *testing.T, im *Import, _ *pb.RangeResponse) {
			db, err := bbolt.Open(im.Dir.Database(), 0o600, nil)
			check(t, err)
			defer db.Close()
			checkRefusal(t, im, "is in use")
		},
		"etcd ran afterwards": func(t *testing.T, im *Import, want *pb.RangeResponse) {
			checkImport(t, im, want, 0)
			check(t, im.Run(t.Context()))
			addRecord(t, im.Dir.Database(), "other", []byte("k"), []byte("v"))
			checkRefusal(t, im, "has changed since it was imported")
			check(t, os.RemoveAll(im.Dir.Member()))
			check(t, im.Run(t.Context()))
		},
		"separate WAL": func(t *testing.T, im *Import, want *pb.RangeResponse) {
			walDir := filepath.Join(t.TempDir(), "wal")
			check(t, os.Rename(filepath.Join(im.Dir.Member(), "wal"), walDir))
			checkRefusal(t, im, "--wal-dir")
			im.Dir.WAL = walDir
			checkImport(t, im, want, 0)
		},
		"WAL in Braid's folders": func(t *testing.T, im *Import, want *pb.RangeResponse) {
			im.Dir.WAL = filepath.Join(im.Dir.Data, datadir.StateDir)
			check(t, os.Rename(filepath.Join(im.Dir.Member(), "wal"), im.Dir.WAL))
			checkRefusal(t, im, "is in a folder that Braid needs")
			im.Dir.WAL = filepath.Join(im.Dir.Data, "wal")
			check(t, os.Rename(filepath.Join(im.Dir.Data, datadir.StateDir), im.Dir.WAL))
			own := filepath.Join(im.Dir.WAL, "0000000000000001.wal")
			check(t, os.WriteFile(own, nil, 0o600))
			checkRefusal(t, im, "without a hyphen")
			check(t, os.Remove(own))
			checkImport(t, im, want, 0)
		},
		"damaged WAL": func(t *testing.T, im *Import, _ *pb.RangeResponse) {
			editWAL(t, im, func(data []byte) []byte { return bytes.Replace(data, []byte("allowed"), []byte("Allowed"), 1) })
			checkRefusal(t, im, "crc mismatch")
		},
		"torn WAL": func(t *testing.T, im *Import, want *pb.RangeResponse) {
			editWAL(t, im, func(data []byte) []byte { return data[:bytes.LastIndex(data, []byte("last"))] })
			check(t, im.Run(t.Context()))
			if r, err := datadir.ReadRestored(im.Dir.Data); err != nil || int64(r.Revision) != want.Header.Revision-1 {
				t.Errorf("got %+v, %v; want all but the last write", r, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir, want := etcdfixture.Unpack(t, "3.7")
			test(t, importOf(dir, "killed"), want)
		})
	}
}
