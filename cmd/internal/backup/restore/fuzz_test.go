package restore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"

	"braid/cmd/internal/backup/etcddir/etcdfixture"
	"braid/cmd/internal/backup/snapfile"
	"braid/mvcc/mvccmem"
)

// FuzzSnapshotFile checks that a snapshot with any damage is refused.
func FuzzSnapshotFile(f *testing.F) {
	dir, _ := etcdfixture.Unpack(f, "3.7")
	path := filepath.Join(dir, "snapshot.db")
	valid, err := os.ReadFile(path)
	check(f, err)
	f.Add(uint16(0), []byte{}, uint16(0))
	f.Add(uint16(24), []byte{0xff, 0xff}, uint16(0))
	f.Add(uint16(9000), []byte("damage"), uint16(0))
	f.Add(uint16(0), []byte{}, uint16(32))
	f.Add(uint16(0), []byte{}, uint16(4096))
	f.Fuzz(func(t *testing.T, offset uint16, patch []byte, cut uint16) {
		data := bytes.Clone(valid)
		copy(data[int(offset)%len(data):], patch)
		data = data[:max(0, len(data)-int(cut))]
		check(t, os.WriteFile(path, data, 0o600))
		if _, err := Run(t.Context(), path, t.TempDir(), Options{}); (err == nil) != bytes.Equal(data, valid) {
			t.Fatalf("intact: %v, error: %v", bytes.Equal(data, valid), err)
		}
	})
}

// FuzzSnapshotRecords reaches the decoders behind the checksum: it adds one record to a valid database.
func FuzzSnapshotRecords(f *testing.F) {
	dir, _ := etcdfixture.Unpack(f, "3.7")
	db, err := bbolt.Open(filepath.Join(dir, "snapshot.db"), 0o600, nil)
	check(f, err)
	defer db.Close()
	buckets := append([]string{"key", "lease", "meta"}, snapfile.SettingBuckets...)
	for i, bucket := range buckets {
		var seeds [][2][]byte
		check(f, db.View(func(tx *bbolt.Tx) error {
			return snapfile.ForEach(tx, bucket, func(k, v []byte) error {
				seeds = append(seeds, [2][]byte{bytes.Clone(k), bytes.Clone(v)})
				return nil
			})
		}))
		for _, seed := range seeds {
			f.Add(uint8(i), seed[0], seed[1])
		}
	}
	f.Fuzz(func(t *testing.T, bucket uint8, key, value []byte) {
		tx, err := db.Begin(true)
		check(t, err)
		defer func() { check(t, tx.Rollback()) }()
		if tx.Bucket([]byte(buckets[int(bucket)%len(buckets)])).Put(key, value) != nil {
			return // bbolt cannot store this key
		}
		store := mvccmem.New()
		res, w := &Result{}, newWriter(1, store, store.NewBatch)
		err = snapfile.ReadTx(tx, func(c *snapfile.Content) error {
			res.Revision, res.Floor = c.Revision, c.Floor
			return errors.Join(res.allowForLoss(Options{}, c.Revision), copyDatabase(t.Context(), c, w, Options{}, res))
		})
		if err != nil || w.batch.Commit() != nil {
			return
		}
		if res.Revision < 1 || res.Revision > revisionMax || res.Floor > res.Revision {
			t.Fatalf("accepted revision %d, compacted at %d", res.Revision, res.Floor)
		}
	})
}
