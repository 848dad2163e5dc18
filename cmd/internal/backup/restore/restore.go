// Package restore makes a data directory from a snapshot file, a backup, a point of a continuous backup, or the files of
// a stopped etcd.
//
// Every member of a new store is restored from the same file, and then started as ever: what the file says of keys, with
// their revisions, versions and history, goes into the state engine, and the rest into datadir.Restored, from which the
// first leader of the placement group makes the cluster. There is no log yet: with the first start it begins.
//
// It works in a folder of the directory, which may be the root of a file system, and moves the parts into place at its
// end, restored.json last. Until that is there no node starts on them, and a new restore clears them away.
package restore

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/base/disk/datadir"
	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
)

// Options are what may be asked for beside the file.
type Options struct {
	// Bump is etcd's --bump-revision. It is added to the revision, above which the cluster raises it at its first start.
	Bump int64
	// KeepRevision says that no write is lost, as in a migration. The revision and the history stay, and leases can be renewed.
	KeepRevision bool
	// AcceptUnknownUsers lets RunPoint restore users that may admit more clients than the source did.
	AcceptUnknownUsers bool
	// SkipHash takes a database file without a checksum, as it lies in an etcd's data directory.
	SkipHash bool
	// Cluster is optional. With it, a backup may be divided among the members, unless SingleGroup is set.
	Cluster     *datadir.InitialCluster
	SingleGroup bool
	// Replicas, unless 0, replaces the source's number of replicas per region.
	Replicas int
	// SplitKeys are ascending region boundaries, in addition to those of a backup.
	SplitKeys [][]byte
	// Progress, if not nil, is called after every few megabytes, with amounts of work in any unit.
	Progress func(done, total int64)
	Logger   *zap.Logger
}

// Result is what was restored.
type Result struct {
	datadir.Restored
	Versions, Keys, Leases int64
	// UnknownLeases is how many of the leases got UnknownLeaseTTL.
	UnknownLeases int64
	// Warnings say what the restore could not know, and what it assumed.
	Warnings []string
	// Ranges is how many of the ranges between SplitKeys this member received.
	Ranges int
	// LeasesRetired says that the leases cannot be renewed.
	LeasesRetired bool
	Took          time.Duration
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
		case name == datadir.RestoringDir:
			left = true // the first one in order
		case name == datadir.StateDir && left:
		default:
			return fmt.Errorf("data directory %s is not empty (%s): name another one, or move it aside", dir, name)
		}
	}
	if !left {
		return nil
	}
	return discard(dir)
}

// discard removes what there is of a restore. Its folder goes last: without it the rest would be somebody's data.
func discard(dir string) error {
	for _, name := range []string{datadir.RestoredFile, datadir.StateDir, datadir.RestoringDir} {
		if err := errors.Join(os.RemoveAll(filepath.Join(dir, name)), wal.OS.SyncDir(dir)); err != nil {
			return err
		}
	}
	return nil
}

// Run makes a data directory from a snapshot file or a backup directory. It must not exist, or be empty but for an unfinished restore.
func Run(ctx context.Context, source, dir string, o Options) (*Result, error) {
	return run(dir, func() (*Result, error) {
		if info, err := os.Stat(source); err != nil || !info.IsDir() {
			return fromSnapshot(ctx, source, dir, o)
		}
		b, err := backup.Open(source)
		if err != nil {
			return nil, err
		}
		return fromBackup(ctx, b, dir, o)
	})
}

// run calls restore with dir locked and empty. The result belongs to the owner of dir, or of its nearest existing parent.
func run(dir string, restore func() (*Result, error)) (*Result, error) {
	existing, made := splitAtMissing(dir)
	lock, err := datadir.Lock(dir)
	if err != nil {
		return nil, err
	}
	res, err := runLocked(dir, restore)
	switch {
	case err != nil:
		err = errors.Join(err, removeMade(existing, made))
	case made != ".":
		err = datadir.InheritOwner(existing, ".", made)
	default:
		err = datadir.InheritOwner(dir, ".", datadir.StateDir, datadir.RestoredFile)
	}
	if errors.Is(err, datadir.ErrOwnerKept) {
		top, _, _ := strings.Cut(made, string(filepath.Separator))
		res.warn(`run "chown -R" on %s for the user that runs the member: %v`, filepath.Join(existing, top), err)
		err = nil
	}
	return res, errors.Join(err, lock.Close())
}

// splitAtMissing splits a path into the part that exists and the rest, which is "." if all of it exists.
func splitAtMissing(path string) (existing, missing string) {
	existing, missing = filepath.Clean(path), "."
	for {
		_, err := os.Stat(existing)
		if !errors.Is(err, fs.ErrNotExist) || existing == filepath.Dir(existing) {
			return existing, missing
		}
		missing = filepath.Join(filepath.Base(existing), missing)
		existing = filepath.Dir(existing)
	}
}

// removeMade removes the empty folders that a failed restore has made. The next attempt would inherit their owner.
func removeMade(existing, made string) error {
	for ; made != "."; made = filepath.Dir(made) {
		if err := os.Remove(filepath.Join(existing, made)); err != nil {
			return err
		}
	}
	return nil
}

func runLocked(dir string, restore func() (*Result, error)) (*Result, error) {
	if err := makeRoom(dir); err != nil {
		return nil, err
	}
	began := time.Now()
	res, err := restore()
	if err != nil {
		return nil, err
	}
	res.Took = time.Since(began)
	return res, nil
}

// install lets build create the state engine in a staging folder, and then moves the result into dir.
func install(dir string, o Options, build func(staging string, res *Result) error) (_ *Result, err error) {
	datadir.Restrict(dir, cmp.Or(o.Logger, zap.NewNop()))
	staging := filepath.Join(dir, datadir.RestoringDir)
	if err := os.MkdirAll(staging, 0o700); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, discard(dir))
		}
	}()
	if err := wal.OS.SyncDir(dir); err != nil {
		return nil, err
	}
	res := &Result{}
	res.Cluster = o.Cluster
	if err := build(staging, res); err != nil {
		return nil, err
	}
	if err := datadir.WriteRestored(staging, &res.Restored); err != nil {
		return nil, err
	}
	for _, name := range []string{datadir.StateDir, datadir.RestoredFile} {
		if err := os.Rename(filepath.Join(staging, name), filepath.Join(dir, name)); err != nil {
			return nil, err
		}
		if err := wal.OS.SyncDir(dir); err != nil {
			return nil, err
		}
	}
	return res, os.Remove(staging)
}

// markPartial keeps watchers from a part of a revision (W6), unless that is compacted.
func (res *Result) markPartial(rev mvcc.Revision) {
	if rev > 1 && rev >= res.Floor {
		res.Settings = append(res.Settings, auth.PartialSetting(rev))
		slices.SortFunc(res.Settings, func(a, b pdpb.Setting) int { return strings.Compare(a.Name, b.Name) })
	}
}

func (res *Result) warn(format string, args ...any) {
	res.Warnings = append(res.Warnings, fmt.Sprintf(format, args...))
}

// distinguish adds a choice to the id, so that members that chose differently refuse each other.
func (res *Result) distinguish(choice string) {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", res.ID, choice))
	res.ID = idOf(sum[:])
}

// idOf turns a SHA-256 into a restore's id, which is never 0.
func idOf(sum []byte) uint64 { return max(binary.BigEndian.Uint64(sum), 1) }
