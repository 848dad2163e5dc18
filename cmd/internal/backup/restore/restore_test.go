package restore

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
)

type change struct {
	main, sub int64
	kv        mvccpb.KeyValue
	deleted   bool
}

// database writes a file as an etcd has it in its data directory.
func database(t *testing.T, compacted int64, changes ...*change) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "db")
	db, err := bbolt.Open(name, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	rev := func(main, sub int64) []byte {
		return binary.BigEndian.AppendUint64(append(binary.BigEndian.AppendUint64(nil, uint64(main)), '_'), uint64(sub))
	}
	if err := db.Update(func(tx *bbolt.Tx) error {
		keys, err := tx.CreateBucket([]byte("key"))
		if err != nil {
			return err
		}
		for _, c := range changes {
			k := rev(c.main, c.sub)
			if c.deleted {
				k = append(k, 't')
			}
			v, err := proto.Marshal(&c.kv)
			if err != nil {
				return err
			}
			if err := keys.Put(k, v); err != nil {
				return err
			}
		}
		meta, err := tx.CreateBucket([]byte("meta"))
		if err != nil {
			return err
		}
		return meta.Put([]byte("finishedCompactRev"), rev(compacted, 0))
	}); err != nil {
		t.Fatal(err)
	}
	return name
}

// TestHistory restores keys whose first versions were compacted, and counts them.
func TestHistory(t *testing.T) {
	put := func(main, sub int64, key string, create, version int64) *change {
		return &change{main: main, sub: sub, kv: mvccpb.KeyValue{Key: []byte(key), Value: []byte(key), CreateRevision: create, ModRevision: main, Version: version}}
	}
	file := database(t, 5,
		put(4, 0, "a", 2, 2),
		&change{main: 5, kv: mvccpb.KeyValue{Key: []byte("gone")}, deleted: true},
		put(6, 0, "a", 2, 3), put(6, 1, "b", 6, 1),
		&change{main: 7, kv: mvccpb.KeyValue{Key: []byte("b")}, deleted: true},
		put(8, 0, "c", 8, 1))
	dir := filepath.Join(t.TempDir(), "data")
	o := Options{SkipHash: true, KeepRevision: true, Logger: zap.NewNop()}
	res, err := Run(t.Context(), file, dir, o)
	if err != nil {
		t.Fatal(err)
	}
	if res.Revision != 8 || res.Floor != 5 || res.Keys != 2 || res.Versions != 6 {
		t.Errorf("restored %+v", res)
	}
	if r, err := datadir.ReadRestored(dir); err != nil || r.Restored != res.Restored.Restored {
		t.Errorf("it says of itself %+v, %v", r, err)
	}
	e, err := engine.Open(engine.Options{Dir: filepath.Join(dir, datadir.StateDir), Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	for rev, want := range map[mvcc.Revision]string{5: "a2", 6: "a3 b1", 7: "a3", 8: "a3 c1"} {
		var got []string
		if err := e.Scan(mvcc.Span{}, rev, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
			got = append(got, string(v.Key)+string('0'+rune(v.Version)))
			return true
		}); err != nil || strings.Join(got, " ") != want {
			t.Errorf("revision %d has %v, %v; want %s", rev, got, err, want)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, datadir.RestoringDir)); !os.IsNotExist(err) {
		t.Errorf("the folder of the restore is still there: %v", err)
	}

	if _, err := Run(t.Context(), file, dir, o); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("into a directory that has something: %v", err)
	}
	o.KeepRevision, o.Bump = false, 100
	if res, err := Run(t.Context(), file, filepath.Join(t.TempDir(), "bumped"), o); err != nil || res.Revision != 108 || res.Floor != 108 {
		t.Errorf("with a higher revision: %+v, %v", res, err)
	}
}

func TestBumpIsAMinimum(t *testing.T) {
	const from = 8
	now := time.Now()
	start := func(o Options, newest mvcc.Revision) pdpb.Restored {
		var res Result
		res.Revision = from
		check(t, res.allowForLoss(o, newest))
		if lossy := !o.KeepRevision; res.LeasesRetired != lossy || (res.Term > 0) != lossy {
			t.Errorf("%+v: retired leases %t, term %d", o, res.LeasesRetired, res.Term)
		}
		return Bootstrap(&res.Restored, pdpb.MultiGroup, now)
	}
	for _, newest := range []mvcc.Revision{from, from + 200, 1 << 50} {
		usual := start(Options{}, newest).Revision
		for _, bump := range []int64{1, 1_000_000_000, 1 << 52} {
			got := start(Options{Bump: bump}, newest)
			if got.Revision < max(usual, from+mvcc.Revision(bump)) || got.Floor != got.Revision {
				t.Errorf("a bump of %d starts at %+v, and the default at %d", bump, got, usual)
			}
		}
		if got := start(Options{KeepRevision: true}, newest); got.Revision != from {
			t.Errorf("the kept revision is %d", got.Revision)
		}
	}
}

func TestRefuses(t *testing.T) {
	good := database(t, 1, &change{main: 2, kv: mvccpb.KeyValue{Key: []byte("a"), CreateRevision: 2, Version: 1}})
	data, err := os.ReadFile(good)
	if err != nil {
		t.Fatal(err)
	}
	write := func(name string, data []byte) string {
		name = filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(name, data, 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	for _, c := range []struct {
		file, want string
		skip       bool
	}{
		{good, "--skip-hash-check", false},
		{write("wrong sum", append(data[:len(data):len(data)], make([]byte, 32)...)), "is damaged", false},
		{write("text", []byte("hello")), "not an etcd database", true},
		{filepath.Join(t.TempDir(), "missing"), "no such file", false},
		{write("half", data[:len(data)/2]), "damaged or cut short", false},
		{write("half", data[:len(data)/2]), "damaged or cut short", true},
		{write("half a page", data[:len(data)-100]), "damaged or cut short", false},
		{write("no page", damage(t, data, 0)), "is damaged: assertion failed", true},
		{write("page with wild pointers", damage(t, data, 16)), "is damaged", true},
		{write("empty", nil), "is empty", true},
	} {
		dir := filepath.Join(t.TempDir(), "data")
		if _, err := Run(context.Background(), c.file, dir, Options{SkipHash: c.skip, Logger: zap.NewNop()}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.file, err, c.want)
		}
		if _, err := os.Stat(dir); !os.IsNotExist(err) {
			t.Errorf("%s: something is left in the data directory: %v", c.file, err)
		}
	}
}

// damage overwrites the page with the revisions, from an offset on.
func damage(t *testing.T, data []byte, from int) []byte {
	t.Helper()
	at := bytes.LastIndex(data, binary.BigEndian.AppendUint64(nil, 2)) // the only one
	if at < 0 {
		t.Fatal("there is no revision 2")
	}
	page := os.Getpagesize()
	data = bytes.Clone(data)
	copy(data[at/page*page:][from:page], bytes.Repeat([]byte{0xee}, page))
	return data
}

// TestBump refuses to begin where no revisions are left.
func TestBump(t *testing.T) {
	file := database(t, 1, &change{main: 2, kv: mvccpb.KeyValue{Key: []byte("a"), CreateRevision: 2, Version: 1}})
	for bump, ok := range map[int64]bool{int64(revisionMax) - 2: true, int64(revisionMax) - 1: false, math.MaxInt64: false, -1: false} {
		dir := filepath.Join(t.TempDir(), "data")
		res, err := Run(t.Context(), file, dir, Options{SkipHash: true, Bump: bump, Logger: zap.NewNop()})
		if ok != (err == nil) || ok && res.Revision != revisionMax {
			t.Errorf("higher by %d: %+v, %v", bump, res, err)
		}
		if _, err := os.Stat(dir); ok != (err == nil) {
			t.Errorf("higher by %d: the data directory: %v", bump, err)
		}
	}
}

// addRecord puts a record into a bucket of a database.
func addRecord(t *testing.T, file, bucket string, key, value []byte) {
	t.Helper()
	db, err := bbolt.Open(file, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if err := db.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucketIfNotExists([]byte(bucket))
		if err != nil {
			return err
		}
		return b.Put(key, value)
	}); err != nil {
		t.Fatal(err)
	}
}

func marshal(t *testing.T, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestSettings restores an alarm, whose name is a message and no text.
func TestSettings(t *testing.T) {
	file := database(t, 1)
	alarm := marshal(t, &pb.AlarmMember{MemberID: 0x8ddadb9b573355aa, Alarm: pb.AlarmType_NOSPACE})
	user := marshal(t, &authpb.User{Name: []byte("u"), Roles: []string{"r"}})
	addRecord(t, file, "alarm", alarm, nil)
	addRecord(t, file, "authUsers", []byte("u"), user)
	dir := filepath.Join(t.TempDir(), "data")
	if _, err := Run(t.Context(), file, dir, Options{SkipHash: true, Logger: zap.NewNop()}); err != nil {
		t.Fatal(err)
	}
	r, err := datadir.ReadRestored(dir)
	if err != nil {
		t.Fatal(err)
	}
	want := []pdpb.Setting{{Name: "alarm/" + string(alarm), Value: []byte{}}, {Name: "authUsers/u", Value: user}}
	if !reflect.DeepEqual(r.Settings, want) {
		t.Errorf("settings %q, want %q", r.Settings, want)
	}
}

// TestBadSettings refuses records that no node could read.
func TestBadSettings(t *testing.T) {
	bad := []byte{0xff}
	for _, c := range []struct {
		bucket     string
		key, value []byte
	}{{"alarm", bad, nil}, {"authUsers", []byte("who"), bad}, {"authRoles", []byte("what"), bad}} {
		file := database(t, 1)
		addRecord(t, file, c.bucket, c.key, c.value)
		want := fmt.Sprintf("record %q of %s", c.key, c.bucket)
		if _, err := Run(t.Context(), file, filepath.Join(t.TempDir(), "data"), Options{SkipHash: true, Logger: zap.NewNop()}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// TestPlace restores into directories that are there already, some with what a restore left that was killed.
func TestPlace(t *testing.T) {
	file := database(t, 1, &change{main: 2, kv: mvccpb.KeyValue{Key: []byte("a"), CreateRevision: 2, Version: 1}})
	damaged := database(t, 1)
	addRecord(t, damaged, "alarm", []byte{0xff}, nil)
	for _, c := range []struct{ has, refused string }{
		{"", ""},
		{"lost+found/", ""},
		{".restoring/state/x", ""},
		{".restoring/restored.json lost+found/ state/x", ""},
		{"state/x", "(state)"},
		{".restoring/ restored.json state/x", "(restored.json)"}, // it was complete
		{".restoring/ wal/x", "(wal)"},
	} {
		dir := t.TempDir()
		for _, name := range strings.Fields(c.has) {
			path := filepath.Join(dir, name)
			err := os.MkdirAll(filepath.Dir(path), 0o700)
			if strings.HasSuffix(name, "/") {
				err = os.MkdirAll(path, 0o700)
			} else if err == nil {
				err = os.WriteFile(path, []byte("left over"), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		before, err := os.Stat(dir)
		if err != nil {
			t.Fatal(err)
		}
		o := Options{SkipHash: true, Logger: zap.NewNop()}
		if c.refused != "" {
			if _, err := Run(t.Context(), file, dir, o); err == nil || !strings.Contains(err.Error(), c.refused) {
				t.Errorf("%s: %v, want %s", c.has, err, c.refused)
			}
			continue
		}
		if _, err := Run(t.Context(), damaged, dir, o); err == nil {
			t.Errorf("%s: a damaged file was taken", c.has)
		}
		if _, err := Run(t.Context(), file, dir, o); err != nil {
			t.Errorf("%s: %v", c.has, err)
		}
		if after, err := os.Stat(dir); err != nil || !os.SameFile(before, after) {
			t.Errorf("%s: the directory is another one, which a mount point cannot be: %v", c.has, err)
		}
		if r, err := datadir.ReadRestored(dir); err != nil || r == nil || r.Revision != 2 {
			t.Errorf("%s: restored %+v, %v", c.has, r, err)
		}
		if _, err := os.Stat(filepath.Join(dir, datadir.StateDir, "x")); !os.IsNotExist(err) {
			t.Errorf("%s: what was left is still there: %v", c.has, err)
		}
	}
}
