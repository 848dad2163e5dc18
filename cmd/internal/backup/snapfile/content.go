package snapfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"syscall"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"google.golang.org/protobuf/proto"

	"braid/gateway/dbfile"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// SettingBuckets hold users, roles and alarms.
var SettingBuckets = []string{"alarm", "auth", "authRoles", "authUsers"}

// Content is what a database holds.
type Content struct {
	// Revision is the newest revision, and Floor the compaction revision or -1.
	Revision, Floor mvcc.Revision

	tx   *bbolt.Tx
	keys *bbolt.Bucket
	read int64 // bytes
}

// Read calls read with the content of a database. It is valid during the call, on the calling goroutine.
func Read(db *bbolt.DB, read func(*Content) error) error {
	return View(db, func(tx *bbolt.Tx) error { return ReadTx(tx, read) })
}

// ReadTx is Read in a transaction of the caller, without protection against damaged pages.
func ReadTx(tx *bbolt.Tx, read func(*Content) error) error {
	c := &Content{Revision: 1, tx: tx, keys: tx.Bucket([]byte("key"))}
	if c.keys == nil {
		return errors.New("the file has no keys of an etcd 3")
	}
	if k, value := c.keys.Cursor().Last(); k != nil {
		v, err := version(k, value)
		if err != nil {
			return err
		}
		if v.Mod < 0 { // the highest, as they are sorted
			return fmt.Errorf("the file is damaged: %x is no revision", k)
		}
		c.Revision = max(c.Revision, v.Mod)
	}
	c.Floor = max(metaRevision(tx, "scheduledCompactRev"), metaRevision(tx, "finishedCompactRev"))
	c.Revision = max(c.Revision, c.Floor)
	return read(c)
}

// RegionReplicas returns the number of replicas that a snapshot of Braid records, or 0.
func (c *Content) RegionReplicas() int {
	if meta := c.tx.Bucket([]byte("meta")); meta != nil {
		if v := meta.Get([]byte(dbfile.ReplicasKey)); len(v) == 1 {
			return int(v[0])
		}
	}
	return 0
}

// ForEach visits the records of a bucket, which may be absent.
func ForEach(tx *bbolt.Tx, bucket string, visit func(k, v []byte) error) error {
	if b := tx.Bucket([]byte(bucket)); b != nil {
		return b.ForEach(visit)
	}
	return nil
}

// metaRevision returns a revision of the meta bucket, or -1.
func metaRevision(tx *bbolt.Tx, name string) mvcc.Revision {
	if meta := tx.Bucket([]byte("meta")); meta != nil {
		if v := meta.Get([]byte(name)); len(v) >= 8 {
			return max(-1, mvcc.Revision(binary.BigEndian.Uint64(v)))
		}
	}
	return -1
}

// Versions yields the versions from a revision on, in order. The caller may keep them.
func (c *Content) Versions(from mvcc.Revision) iter.Seq2[mvcc.Version, error] {
	return func(yield func(mvcc.Version, error) bool) {
		c.read = 0
		cursor := c.keys.Cursor()
		k, value := cursor.First()
		if from > 0 {
			k, value = cursor.Seek(binary.BigEndian.AppendUint64(nil, uint64(from)))
		}
		for unmapped := int64(0); k != nil; k, value = cursor.Next() {
			if c.read += int64(len(k) + len(value)); c.read-unmapped >= mappedBytes {
				c.unmap()
				unmapped = c.read
			}
			v, err := version(k, value)
			if err == nil && len(v.Key) == 0 {
				continue // marks the revision of a snapshot, or of etcdutl's --bump-revision
			}
			if !yield(v, err) || err != nil {
				return
			}
		}
	}
}

// mappedBytes is how much Versions reads between calls of unmap.
const mappedBytes = 8 << 20

// unmap takes the pages that were read out of the process's resident memory. bbolt's mapping is read-only and shared,
// so they return when they are needed. A failure only leaves them resident.
func (c *Content) unmap() {
	_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, c.tx.DB().Info().Data, uintptr(c.tx.Size()), syscall.MADV_DONTNEED)
}

// Progress returns how many bytes Versions has read, and the size of the database.
func (c *Content) Progress() (done, total int64) { return min(c.read, c.tx.Size()), c.tx.Size() }

// version reads a change as etcd keeps it: under MAIN_SUB, with a t behind it for a deletion.
func version(key, value []byte) (v mvcc.Version, err error) {
	if len(key) != 17 && (len(key) != 18 || key[17] != 't') || key[8] != '_' {
		return v, fmt.Errorf("the file is damaged: %.20x is no revision", key)
	}
	kv := &mvccpb.KeyValue{}
	if err := proto.Unmarshal(value, kv); err != nil {
		return v, fmt.Errorf("the file is damaged at revision %x: %w", key, err)
	}
	v = mvcc.Version{Key: kv.Key, Mod: mvcc.Revision(binary.BigEndian.Uint64(key)), Sub: int64(binary.BigEndian.Uint64(key[9:]))}
	if len(key) == 17 {
		v.Create, v.Version, v.Lease, v.Value = mvcc.Revision(kv.CreateRevision), kv.Version, kv.Lease, kv.Value
	}
	return v, nil
}

// Leases visits the leases.
func (c *Content) Leases(visit func(id int64, rec regionpb.LeaseRecord) error) error {
	return ForEach(c.tx, "lease", func(_, value []byte) error {
		l := &leasepb.Lease{}
		if err := proto.Unmarshal(value, l); err != nil {
			return fmt.Errorf("the file is damaged: a lease: %w", err)
		}
		return visit(l.ID, regionpb.LeaseRecord{TTL: l.TTL, Remaining: l.RemainingTTL})
	})
}

// Settings returns the records of SettingBuckets.
func (c *Content) Settings() (settings []pdpb.Setting, err error) {
	for _, name := range SettingBuckets {
		if err := ForEach(c.tx, name, func(k, v []byte) error {
			if err := CheckSetting(name, k, v); err != nil {
				return fmt.Errorf("the file is damaged: record %q of %s: %w", k, name, err)
			}
			settings = append(settings, pdpb.Setting{Name: name + "/" + string(k), Value: append([]byte{}, v...)})
			return nil
		}); err != nil {
			return nil, err
		}
	}
	return settings, nil
}

// CheckSetting refuses what the nodes could not read: they learn of it when it is in the log of the placement group.
func CheckSetting(bucket string, key, value []byte) error {
	switch bucket {
	case "alarm":
		return proto.Unmarshal(key, &pb.AlarmMember{}) // the key is all there is
	case "authRoles":
		return proto.Unmarshal(value, &authpb.Role{})
	case "authUsers":
		return proto.Unmarshal(value, &authpb.User{})
	}
	return nil
}
