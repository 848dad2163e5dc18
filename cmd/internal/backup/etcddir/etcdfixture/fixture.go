// Package etcdfixture gives tests the files that generate.sh made with real etcd releases:
//
//	killed/         a sole member after kill -9, with its last writes only in the WAL
//	early.db        an older database of that member, which lacks most of the WAL
//	clustered/      the member after a learner was added
//	snapshot.db     from "etcdctl snapshot save"
//	restored-a/, restored-b/  two members from "etcdutl snapshot restore"
//	bumped/         one member from the same, with --bump-revision 50 --mark-compacted; not for 3.4
//
// All hold the same keys, compacted at revision 5, and one lease. Users root and alice have the password "pw".
package etcdfixture

import (
	"archive/tar"
	"compress/gzip"
	"embed"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Versions are the etcd releases that have fixtures.
var Versions = []string{"3.4", "3.5", "3.7"}

//go:embed testdata/*.tar.gz
var archives embed.FS

// Unpack returns a temporary directory with a release's files, and etcd's last response to a read of all keys.
func Unpack(t testing.TB, version string) (dir string, keys *pb.RangeResponse) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	f, err := archives.Open("testdata/etcd-" + version + ".tar.gz")
	check(err)
	defer f.Close()
	z, err := gzip.NewReader(f)
	check(err)
	dir = t.TempDir()
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		check(err)
		data, err := io.ReadAll(r)
		check(err)
		if path := filepath.Join(dir, h.Name); h.Typeflag == tar.TypeDir {
			check(os.MkdirAll(path, 0o700))
		} else {
			check(os.WriteFile(path, data, 0o600))
		}
	}
	data, err := os.ReadFile(filepath.Join(dir, "keys.json"))
	check(err)
	check(json.Unmarshal(data, &keys))
	return dir, keys
}
