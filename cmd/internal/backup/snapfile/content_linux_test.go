package snapfile

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func TestVersionsLeavesLittleOfTheFileResident(t *testing.T) {
	const mib = 48
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(t.TempDir(), "db")
	value, err := proto.Marshal(&mvccpb.KeyValue{Key: []byte("k"), Value: make([]byte, 1<<20)})
	check(err)
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, InitialMmapSize: 2 * mib << 20})
	check(err)
	check(db.Update(func(tx *bbolt.Tx) error {
		keys, err := tx.CreateBucket([]byte("key"))
		for rev := uint64(1); rev <= mib && err == nil; rev++ {
			err = keys.Put(append(binary.BigEndian.AppendUint64(nil, rev), "_\x00\x00\x00\x00\x00\x00\x00\x00"...), value)
		}
		return err
	}))
	check(db.Close())

	db, err = Open(path)
	check(err)
	defer db.Close()
	read := 0
	check(Read(db, func(c *Content) error {
		for _, err := range c.Versions(0) {
			check(err)
			read++
		}
		return nil
	}))
	maps, err := os.ReadFile("/proc/self/smaps")
	check(err)
	kib, err := strconv.Atoi(string(regexp.MustCompile(`(?s)` + regexp.QuoteMeta(path) + `\n.*?Rss:\s*(\d+)`).FindSubmatch(maps)[1]))
	check(err)
	if read != mib || kib>>10 > mib/2 {
		t.Errorf("after %d values of 1 MiB, %d MiB are resident", read, kib>>10)
	}
}
