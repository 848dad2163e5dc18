// Package toetcd writes a backup, or a point of a continuous backup, as a snapshot file that etcdutl restores. It needs no
// cluster.
//
// It works in a folder beside the file, which gets its name only when it is complete. A repeated run clears away the
// folder of a killed one.
package toetcd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dustin/go-humanize"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/disk/datadir"
	"braid/gateway/dbfile"
	"braid/internal/export"
	"braid/mvcc"
	"braid/raftstore/wal"
	"braid/region/regionpb"
)

const (
	// suggestedQuota is the most that etcd suggests.
	suggestedQuota = 8 << 30
	scratchSuffix  = ".braid-partial"
)

// The percentages of the work after which the source has been read, and the database written.
const readPercent, writtenPercent = 45, 90

// Result describes the file.
type Result struct {
	File         string   `json:"file"`
	Revision     int64    `json:"revision"`
	Keys         int64    `json:"keys"`
	Leases       int64    `json:"leases"`
	Bytes        int64    `json:"bytes"` // of the database, which the file's checksum follows
	QuotaBytes   int64    `json:"quotaBytes"`
	ExceedsQuota bool     `json:"exceedsQuota"`
	Warnings     []string `json:"warnings,omitempty"`
}

// Print describes the file to an operator.
func (r *Result) Print(out io.Writer) {
	fmt.Fprintf(out, "wrote revision %d to %s: %s, keys: %d, leases: %d\n", r.Revision, r.File, humanize.IBytes(uint64(r.Bytes)), r.Keys, r.Leases)
	fmt.Fprintln(out, `restore it with "etcdutl snapshot restore" of the etcd that will run it, 3.5 to 3.7; if clients have seen later revisions, add --bump-revision and --mark-compacted`)
	for _, warning := range r.Warnings {
		fmt.Fprintln(out, "warning:", warning)
	}
}

// FromBackup writes the state of a backup. Of read it uses Progress.
func FromBackup(ctx context.Context, b *backup.Reader, o *Options, read restore.Options) (*Result, error) {
	return write(ctx, mvcc.Revision(b.Revision), o, read, func(_ string, to export.Receiver, read restore.Options) (restore.State, error) {
		return restore.SendBackup(ctx, b, o.keys.overlaps, to, read)
	})
}

// FromPoint writes the state of a point. Of read it uses Progress and AcceptUnknownUsers.
func FromPoint(ctx context.Context, r *repository.Reader, p repository.Point, o *Options, read restore.Options) (*Result, error) {
	res, err := write(ctx, p.Revision, o, read, func(scratch string, to export.Receiver, read restore.Options) (restore.State, error) {
		return restore.SendPoint(ctx, r, p, scratch, o.keys.overlaps, to, read)
	})
	if newest := r.Newest(); err == nil && newest > p.Revision {
		res.warn("clients may have seen revision %d or later, so etcdutl needs --mark-compacted and a --bump-revision above %d", newest, newest-p.Revision)
	}
	return res, err
}

func (r *Result) warn(format string, args ...any) {
	r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...))
}

// source sends a state. It may use the folder scratch.
type source func(scratch string, to export.Receiver, read restore.Options) (restore.State, error)

func write(ctx context.Context, rev mvcc.Revision, o *Options, read restore.Options, send source) (_ *Result, err error) {
	scratch, release, err := lockScratch(o.File)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, release()) }()
	db, err := dbfile.New(ctx, scratch, nil)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := db.Begin(rev); err != nil {
		return nil, err
	}
	res := &Result{File: o.File, Revision: int64(rev), QuotaBytes: int64(o.quota)}
	to := &receiver{db: db, keys: &o.keys, res: res}
	state, err := send(scratch, to, read.Stage(0, readPercent))
	if err != nil {
		return nil, err
	}
	db.Progress = read.Stage(readPercent, writtenPercent).Progress
	// The file names no version, because an older etcd would exit on it.
	if err := db.Finish(dbfile.Meta{Auth: state.Settings, Whole: state.Whole}); err != nil {
		return nil, err
	}
	if err := save(ctx, db, scratch, o.File, read.Stage(writtenPercent, 100).Progress); err != nil {
		return nil, err
	}
	res.Bytes, res.Warnings = db.Size(), state.Warnings
	if !state.Whole && rev > 1 {
		res.warn("the source lacks the deletions of revision %d, so a watch from that revision would miss them; pass --bump-revision and --mark-compacted to etcdutl", rev)
	}
	for _, flag := range o.keys.unmatched() {
		res.warn("%s matches no key", flag)
	}
	res.checkQuota()
	return res, nil
}

// checkQuota also warns of a database that leaves little room for history.
func (r *Result) checkQuota() {
	size, quota := humanize.IBytes(uint64(r.Bytes)), humanize.IBytes(uint64(r.QuotaBytes))
	advice := "raise etcd's --quota-backend-bytes, or divide the keys with --include-prefix and --exclude-prefix"
	if r.Bytes > suggestedQuota {
		advice = "etcd suggests at most 8 GiB, so divide the keys with --include-prefix and --exclude-prefix"
	}
	r.ExceedsQuota = r.Bytes > r.QuotaBytes
	if r.ExceedsQuota {
		r.warn("%s exceed etcd's quota of %s, so etcd would refuse writes; %s", size, quota, advice)
	} else if r.Bytes > r.QuotaBytes/5*4 {
		r.warn("%s leave little of etcd's quota of %s for history; %s", size, quota, advice)
	}
}

// lockScratch returns an empty folder beside a file that does not exist yet.
func lockScratch(file string) (dir string, release func() error, err error) {
	if err := checkAbsent(file); err != nil {
		return "", nil, err
	}
	dir = file + scratchSuffix
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", nil, err
	}
	lock, err := datadir.Lock(dir)
	if err != nil {
		return "", nil, fmt.Errorf("another restore may be writing %s: %w", file, err)
	}
	release = func() error { return errors.Join(os.RemoveAll(dir), lock.Close()) }
	left, err := os.ReadDir(dir)
	for _, entry := range left {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
	}
	if err != nil {
		return "", nil, errors.Join(err, release())
	}
	return dir, release, nil
}

func checkAbsent(file string) error {
	_, err := os.Lstat(file)
	if err == nil {
		return fmt.Errorf("%s exists: name another file, or delete it", file)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// save durably writes the database and its checksum, as etcd sends them.
func save(ctx context.Context, db *dbfile.Writer, scratch, file string, progress func(done, total int64)) error {
	f, err := os.OpenFile(filepath.Join(scratch, "snapshot"), os.O_CREATE|os.O_WRONLY|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	sum := sha256.New()
	_, err = db.WriteTo(io.MultiWriter(&meter{ctx: ctx, total: db.Size(), progress: progress}, sum, f))
	if err == nil {
		_, err = f.Write(sum.Sum(nil))
	}
	if err := errors.Join(err, f.Sync(), f.Close(), ctx.Err(), checkAbsent(file)); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return err
	}
	return wal.OS.SyncDir(filepath.Dir(file))
}

// meter reports what is written to it, and fails once its context has ended.
type meter struct {
	ctx         context.Context
	done, total int64
	progress    func(done, total int64)
}

func (m *meter) Write(b []byte) (int, error) {
	m.done += int64(len(b))
	m.progress(m.done, m.total)
	return len(b), m.ctx.Err()
}

// receiver passes the selected keys to the database. It keeps all leases: one without keys may belong to any client, and
// expires by itself.
type receiver struct {
	db   *dbfile.Writer
	keys *selection
	res  *Result
}

func (r *receiver) Key(v *mvcc.Version) error {
	live := !v.Tombstone()
	if live {
		r.keys.observe(v.Key)
	}
	if !r.keys.contains(v.Key) {
		return nil
	}
	if live {
		r.res.Keys++
	}
	return r.db.Key(v)
}

func (r *receiver) Lease(id int64, rec regionpb.LeaseRecord) error {
	r.res.Leases++
	return r.db.Lease(id, rec)
}
