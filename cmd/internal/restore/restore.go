// Package restore makes a data directory from a snapshot of an etcd, or of a Braid, which has the same form.
//
// Every member of a new store is restored from the same file, and then started as ever: what the file says of keys, with
// their revisions, versions and history, goes into the state engine, and the rest into Restored, from which the first
// leader of the placement group makes the cluster. There is no log yet: with the first start it begins.
//
// It works in a folder of the directory, which may be the root of a file system, and moves the parts into place at its
// end, restored.json last. Until that is there no node starts on them, and a new restore clears them away.
package restore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/datadir"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// Options are what may be asked for beside the file.
type Options struct {
	// Bump is added to the revision, so that it is above all that the lost cluster gave out after the snapshot; Compacted
	// makes all history below it count as compacted, so that watches begin anew. Etcd's --bump-revision and
	// --mark-compacted.
	Bump      int64
	Compacted bool
	// SkipHash takes a database file without a checksum, as it lies in an etcd's data directory.
	SkipHash bool
	// Progress, if not nil, is told how far it is, in bytes of the file; not more than ten times a second.
	Progress func(done, total int64)
	Logger   *zap.Logger
}

// Result is what was restored.
type Result struct {
	Restored
	Versions, Keys, Leases int64
	Took                   time.Duration
}

// Restored is what a restored directory says of itself besides its keys.
type Restored struct {
	pdpb.Restored
	Settings []pdpb.Setting
	// SplitKeys are the region boundaries of a recovered cluster. A snapshot has none.
	SplitKeys [][]byte
}

// Terms are what all members of a cluster must agree on: one that began with other keys, or numbers its entries
// differently, must not vote. r is nil for a cluster that began empty. Released builds compare the exact text.
func Terms(mode string, r *pdpb.Restored) string {
	terms := mode + " mode"
	if r != nil {
		terms += fmt.Sprintf(" from snapshot %x, restored at revision %d and compacted at %d", r.ID, r.Revision, max(r.Floor, 0))
	}
	return terms
}

// record is the form of Restored in its file.
type record struct {
	Format int
	pdpb.Restored
	// Settings are encoded, because names of alarms are no text, and a JSON string would damage them.
	Settings  []byte
	SplitKeys [][]byte `json:",omitempty"`
}

const (
	fileName     = datadir.RestoredFile
	recordFormat = 1
	// StateDir is the folder of the state engine in a data directory.
	StateDir = datadir.StateDir
	// UnfinishedDir is the folder of a restore that runs, or was cut short.
	UnfinishedDir = datadir.RestoringDir
)

// Read returns what a data directory was restored from, nil if it was not.
func Read(dir string) (*Restored, error) {
	data, err := os.ReadFile(filepath.Join(dir, fileName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var r *Restored
	if err == nil {
		r, err = decode(data)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, fileName), err)
	}
	return r, nil
}

func decode(data []byte) (*Restored, error) {
	var version struct{ Format int }
	if err := json.Unmarshal(data, &version); err != nil {
		return nil, err
	}
	if version.Format != recordFormat {
		return nil, fmt.Errorf("it has version %d and this binary reads version %d: use the binary that wrote it", version.Format, recordFormat)
	}
	var rec record
	if err := json.Unmarshal(data, &rec); err != nil {
		return nil, err
	}
	d := pdpb.NewDec(rec.Settings)
	r := &Restored{Restored: rec.Restored, Settings: d.Settings(), SplitKeys: rec.SplitKeys}
	return r, d.Done()
}

// makeRoom looks whether dir, which need not exist, has room for a store. It removes what an unfinished restore left
// there, and nothing else.
func makeRoom(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	left := false
	for _, e := range entries {
		switch name := e.Name(); {
		case name == "lost+found" || name == "fixtures": // as at a first start
		case name == UnfinishedDir:
			left = true // the first one in order
		case name == StateDir && left:
		default:
			return fmt.Errorf("data directory %s is not empty (%s): name another one", dir, name)
		}
	}
	if !left {
		return nil
	}
	return discard(dir)
}

// discard removes what there is of a restore. Its folder goes last: without it the rest would be somebody's data.
func discard(dir string) error {
	for _, name := range []string{fileName, StateDir, UnfinishedDir} {
		if err := errors.Join(os.RemoveAll(filepath.Join(dir, name)), syncDir(dir)); err != nil {
			return err
		}
	}
	return nil
}

// Run makes a data directory from a snapshot. It must not exist, or be empty but for an unfinished restore.
func Run(ctx context.Context, file, dir string, o Options) (*Result, error) {
	_, err := os.Stat(dir)
	made := errors.Is(err, fs.ErrNotExist)
	lock, err := datadir.Lock(dir)
	if err != nil {
		return nil, err
	}
	res, err := runLocked(ctx, file, dir, o)
	if err != nil && made {
		err = errors.Join(err, os.Remove(dir))
	}
	return res, errors.Join(err, lock.Close())
}

func runLocked(ctx context.Context, file, dir string, o Options) (*Result, error) {
	began := time.Now()
	if err := makeRoom(dir); err != nil {
		return nil, err
	}
	db, err := open(file)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	id, err := identify(file, o.SkipHash)
	if err != nil {
		return nil, err
	}
	datadir.Restrict(dir, cmp.Or(o.Logger, zap.NewNop()))
	if err := os.MkdirAll(filepath.Join(dir, UnfinishedDir), 0o700); err != nil {
		return nil, err
	}
	err = syncDir(dir)
	var res *Result
	if err == nil {
		res, err = build(ctx, db, id, dir, o)
	}
	if err != nil {
		return nil, errors.Join(err, discard(dir))
	}
	res.Took = time.Since(began)
	return res, nil
}

// build restores into dir, which has the folder for it.
func build(ctx context.Context, db *bbolt.DB, id uint64, dir string, o Options) (*Result, error) {
	part := filepath.Join(dir, UnfinishedDir)
	res := &Result{}
	res.ID = id
	err := view(db, func(tx *bbolt.Tx) error {
		r := reader{ctx: ctx, tx: tx, o: &o, res: res}
		return r.run(filepath.Join(part, StateDir))
	})
	if err != nil {
		return nil, err
	}
	if err := write(part, &res.Restored); err != nil {
		return nil, err
	}
	for _, name := range []string{StateDir, fileName} {
		if err := os.Rename(filepath.Join(part, name), filepath.Join(dir, name)); err != nil {
			return nil, err
		}
		if err := syncDir(dir); err != nil {
			return nil, err
		}
	}
	return res, os.Remove(part)
}

func write(dir string, r *Restored) error {
	data, err := json.MarshalIndent(record{recordFormat, r.Restored, pdpb.AppendSettings(nil, r.Settings), r.SplitKeys}, "", "  ")
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dir, fileName), os.O_CREATE|os.O_WRONLY|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(append(data, '\n'))
	return errors.Join(err, f.Sync(), f.Close(), syncDir(dir))
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// open opens a database that is as long as it says of itself.
func open(file string) (*bbolt.DB, error) {
	info, err := os.Stat(file)
	if err != nil {
		return nil, err
	}
	if info.Size() == 0 { // bbolt would make a database of it
		return nil, fmt.Errorf("%s is empty", file)
	}
	db, err := bbolt.Open(file, 0o400, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	switch {
	case errors.Is(err, fs.ErrPermission):
		return nil, err
	case errors.Is(err, bbolterrors.ErrTimeout):
		return nil, fmt.Errorf("%s is in use: stop the etcd whose file it is, or take a snapshot", file)
	case err != nil:
		return nil, fmt.Errorf("%s is no database of an etcd, or cut short: %w", file, err)
	}
	err = db.View(func(tx *bbolt.Tx) error {
		if info.Size() < tx.Size() {
			return fmt.Errorf("%s is damaged or cut short: it has %d bytes of %d", file, info.Size(), tx.Size())
		}
		return nil
	})
	if err != nil {
		_ = db.Close()
		return nil, err
	}
	return db, nil
}

// view reads a database. On a damaged page bbolt panics, or follows it to memory that is not there: errors here.
func view(db *bbolt.DB, read func(*bbolt.Tx) error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the file is damaged: %v", p)
		}
	}()
	return db.View(read)
}

// identify checks a file against the checksum at its end, and returns a number by which members know that they were
// restored from the same one.
func identify(file string, skip bool) (uint64, error) {
	f, err := os.Open(file)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	size, sum := info.Size(), sha256.New()
	hashed := size%512 == sha256.Size // pages are larger
	if hashed {
		size -= sha256.Size
	} else if !skip && size%512 != 0 {
		return 0, fmt.Errorf("%s is damaged or cut short: its end is neither a page nor a checksum", file)
	} else if !skip {
		return 0, fmt.Errorf("%s has no checksum, as a file from an etcd's data directory: --skip-hash-check takes it as it is", file)
	}
	if _, err := io.CopyN(sum, f, size); err != nil {
		return 0, fmt.Errorf("reading %s: %w", file, err)
	}
	have := sum.Sum(nil)
	if hashed && !skip {
		want := make([]byte, sha256.Size)
		if _, err := io.ReadFull(f, want); err != nil {
			return 0, fmt.Errorf("reading %s: %w", file, err)
		}
		if !bytes.Equal(have, want) {
			return 0, fmt.Errorf("%s is damaged: its checksum is %x, and it says %x", file, have, want)
		}
	}
	return max(binary.BigEndian.Uint64(have), 1), nil
}

// reader goes through a database once.
type reader struct {
	ctx context.Context
	tx  *bbolt.Tx
	o   *Options
	res *Result
}

func (r *reader) run(dir string) (err error) {
	if r.tx.Bucket([]byte("key")) == nil {
		return errors.New("the file has no keys of an etcd 3")
	}
	if err := r.revisions(); err != nil {
		return err
	}
	r.res.Keys, err = writeState(dir, r.res.ID, r.o.Logger, func(w *Writer) error {
		if err := r.keys(w); err != nil {
			return err
		}
		return r.leases(w)
	})
	if err != nil {
		return err
	}
	return r.settings()
}

// keys puts all versions that the file has, in the order of their revisions.
func (r *reader) keys(w *Writer) error {
	total, done, last := r.tx.Size(), int64(0), time.Now()
	c := r.tx.Bucket([]byte("key")).Cursor()
	for k, value := c.First(); k != nil; k, value = c.Next() {
		v, err := version(k, value)
		if err != nil {
			return err
		}
		r.res.Versions++
		if err := w.Put(&v); err != nil {
			return err
		}
		done += int64(len(k) + len(value))
		if w.bytes > 0 { // look only between batches
			continue
		}
		if err := r.ctx.Err(); err != nil {
			return err
		}
		if r.o.Progress != nil && time.Since(last) > 100*time.Millisecond {
			last = time.Now()
			r.o.Progress(min(done, total), total)
		}
	}
	return nil
}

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

// leases records the leases.
func (r *reader) leases(w *Writer) error {
	bucket := r.tx.Bucket([]byte("lease"))
	if bucket == nil {
		return nil
	}
	return bucket.ForEach(func(_, value []byte) error {
		l := &leasepb.Lease{}
		if err := proto.Unmarshal(value, l); err != nil {
			return fmt.Errorf("the file is damaged: a lease: %w", err)
		}
		r.res.Leases++
		return w.Lease(l.ID, l.TTL, l.RemainingTTL)
	})
}

// revisionMax leaves a new store as many revisions as an etcd ever has, whatever it begins with.
const revisionMax = mvcc.Revision(1) << 62

// revisions finds out where the store begins, before all else: what is refused is refused at once.
func (r *reader) revisions() error {
	res := r.res
	res.Revision, res.Floor = 1, -1
	if k, value := r.tx.Bucket([]byte("key")).Cursor().Last(); k != nil {
		v, err := version(k, value)
		if err != nil {
			return err
		}
		if v.Mod < 0 { // the highest, as they are sorted
			return fmt.Errorf("the file is damaged: %x is no revision", k)
		}
		res.Revision = max(res.Revision, v.Mod)
	}
	if meta := r.tx.Bucket([]byte("meta")); meta != nil {
		for _, name := range []string{"scheduledCompactRev", "finishedCompactRev"} {
			if v := meta.Get([]byte(name)); len(v) >= 8 {
				res.Floor = max(res.Floor, mvcc.Revision(binary.BigEndian.Uint64(v)))
			}
		}
	}
	res.Revision = max(res.Revision, res.Floor)
	if bump := mvcc.Revision(r.o.Bump); bump < 0 || bump > revisionMax-res.Revision {
		return fmt.Errorf("--bump-revision=%d: the file is at revision %d, and a store may begin at %d at most", bump, res.Revision, revisionMax)
	}
	res.Revision += mvcc.Revision(r.o.Bump)
	if r.o.Compacted {
		res.Floor = res.Revision
	}
	return nil
}

// settings reads what is not in the state engine: users and roles, alarms.
func (r *reader) settings() error {
	res := r.res
	for _, name := range []string{"alarm", "auth", "authRoles", "authUsers"} {
		b := r.tx.Bucket([]byte(name))
		if b == nil {
			continue
		}
		if err := b.ForEach(func(k, v []byte) error {
			if err := checkSetting(name, k, v); err != nil {
				return fmt.Errorf("the file is damaged: record %q of %s: %w", k, name, err)
			}
			res.Settings = append(res.Settings, pdpb.Setting{Name: name + "/" + string(k), Value: append([]byte{}, v...)})
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// checkSetting refuses what the nodes could not read: they learn of it when it is in the log of the placement group.
func checkSetting(bucket string, key, value []byte) error {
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
