package recovery

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
)

// blockValue fills a block of a blob file.
func blockValue(key string) []byte {
	value := make([]byte, 33<<10)
	rand.NewChaCha8([32]byte{key[0]}).Read(value)
	return value
}

// writeWithValues adds the keys "k" and "n" to the first two regions.
func (s *story) writeWithValues(t *testing.T) string {
	dir := s.write(t, disk{})
	state, err := engine.Open(engine.Options{Dir: filepath.Join(dir, datadir.StateDir)})
	must(t, err)
	batch := state.NewBatch()
	for i, key := range []string{"k", "n"} {
		must(t, batch.Put(&mvcc.Version{Key: []byte(key), Create: 1, Mod: 1, Sub: int64(i), Version: 1, Value: blockValue(key)}))
	}
	must(t, errors.Join(batch.Commit(), batch.Close(), state.Close()))
	return dir
}

func editState(t *testing.T, dir, pattern string, edit func([]byte) []byte) {
	files, err := filepath.Glob(filepath.Join(dir, datadir.StateDir, pattern))
	must(t, err)
	for _, file := range files {
		data, err := os.ReadFile(file)
		must(t, errors.Join(err, os.WriteFile(file, edit(data), 0o600)))
	}
}

func TestRecoverFromDamage(t *testing.T) {
	type damage func(t *testing.T, dir string)
	flip := func(key string) damage {
		return func(t *testing.T, dir string) {
			editState(t, dir, "*.blob", func(data []byte) []byte {
				data[bytes.Index(data, blockValue(key)[:32])] ^= 1
				return data
			})
		}
	}
	tables := func(t *testing.T, dir string) {
		editState(t, dir, "*.sst", func(data []byte) []byte { data[10] ^= 1; return data })
	}
	truncated := func(t *testing.T, dir string) {
		editState(t, dir, "*.blob", func(data []byte) []byte { return data[:10] })
	}
	quarantined := func(t *testing.T, dir string) {
		state := filepath.Join(dir, datadir.StateDir)
		must(t, os.Rename(state, filepath.Join(dir, "quarantine-1")))
		empty, err := engine.Open(engine.Options{Dir: state})
		must(t, err)
		must(t, errors.Join(empty.Close(), os.WriteFile(filepath.Join(state, "repair.json"), []byte(`{"quarantined": ["quarantine-1"]}`), 0o600)))
	}
	const everything = "revision 4 of 4: a@2 b@3 k@1 n@1 x@3 z@4,"
	for _, tc := range []struct {
		name   string
		disks  [][]damage
		accept []pdpb.RegionID
		want   string
	}{
		{name: "next replica", disks: [][]damage{{flip("k")}, {}}, want: everything},
		{name: "each has one region", disks: [][]damage{{flip("k")}, {flip("n")}}, want: everything},
		{name: "unreadable positions", disks: [][]damage{{tables}, {}}, want: everything},
		{name: "truncated file", disks: [][]damage{{truncated}, {}}, want: everything},
		{name: "no intact replica", disks: [][]damage{{flip("k")}, {flip("k")}}, want: `region 2 ["","m"): no replica`},
		{name: "loss accepted", disks: [][]damage{{flip("k")}}, accept: []pdpb.RegionID{2}, want: "revision 4 of 4: n@1 x@3 z@4,"},
		{name: "accepted but intact elsewhere", disks: [][]damage{{flip("k")}, {}}, accept: []pdpb.RegionID{2}, want: everything},
		{name: "quarantine", disks: [][]damage{{quarantined}}, want: everything},
		{name: "damaged quarantines", disks: [][]damage{{flip("n"), quarantined}, {flip("k"), quarantined}}, want: everything},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := newStory()
			var dirs []string
			for i, damages := range tc.disks {
				dirs = append(dirs, s.writeWithValues(t))
				for _, d := range damages {
					d(t, dirs[i])
				}
			}
			if got := recovered(t, Options{Dir: dirs[0], From: dirs[1:], AcceptLoss: tc.accept}); !strings.Contains(got, tc.want) {
				t.Errorf("%s\nwant %s", got, tc.want)
			}
			if left, err := filepath.Glob(filepath.Join(dirs[0], "quarantine-*")); err != nil || len(left) > 0 {
				t.Errorf("not moved aside with the old files: %v, %v", left, err)
			}
		})
	}
}
