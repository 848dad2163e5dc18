package restore

import (
	"bytes"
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

	"go.etcd.io/bbolt"
	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"braid/cmd/internal/backup/etcddir"
	"braid/cmd/internal/backup/snapfile"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/notation"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// Import converts the etcd files in a data directory, and writes the result beside them.
type Import struct {
	Dir etcddir.Dir
	// PeerURLs are used for a sole member whose own URLs are not in etcd's files.
	PeerURLs []string
	// ForceNewCluster imports the committed state of one member of a larger cluster, as a cluster of one.
	ForceNewCluster bool
	Logger          *zap.Logger
}

// Run imports the locked directory, unless it has no etcd database or already holds a store. An interrupted import
// starts over.
func (im *Import) Run(ctx context.Context) error {
	if needed, err := im.Needed(); !needed {
		return err
	}
	if err := im.run(ctx); err != nil {
		return fmt.Errorf("data directory %s was written by etcd and cannot be imported: %w", im.Dir.Data, err)
	}
	return nil
}

// Needed reports whether Run would import anything, or why it would refuse to. It changes nothing.
func (im *Import) Needed() (bool, error) {
	dir := im.Dir.Data
	restored, err := datadir.ReadRestored(dir)
	if err != nil {
		return false, err
	}
	if err := im.checkNotLost(); err != nil {
		return false, err
	}
	if restored != nil || exists(dir, datadir.IdentityFile) {
		return false, im.checkUnchanged(restored)
	}
	if !exists(im.Dir.Database()) {
		return false, nil
	}
	if im.Dir.WAL != "" && datadir.Claims(dir, im.Dir.WAL) {
		return false, fmt.Errorf("etcd's --wal-dir %s is in a folder that Braid needs: move it to %s, and leave out --wal-dir", im.Dir.WAL, filepath.Join(im.Dir.Member(), "wal"))
	}
	if datadir.HasWAL(dir) || exists(dir, datadir.StateDir) && !exists(dir, datadir.RestoringDir) {
		return false, fmt.Errorf("data directory %s holds etcd's files and a store without %s: bring that file back, or move %s and %s away to import etcd's files",
			dir, datadir.IdentityFile, im.ownWAL(), datadir.StateDir)
	}
	return true, nil
}

// ownWAL names Braid's WAL in advice to move it away. etcd's WAL, which may be in the same folder, must stay.
func (im *Import) ownWAL() string {
	entries, _ := os.ReadDir(filepath.Join(im.Dir.Data, datadir.WALDir)) // a folder that cannot be read is named whole
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.Contains(e.Name(), "-") && filepath.Ext(e.Name()) == ".wal" }) {
		return "the files in " + datadir.WALDir + " without a hyphen in their names"
	}
	return datadir.WALDir
}

// exists reports true if in doubt, so that the next access returns the error.
func exists(path ...string) bool {
	_, err := os.Lstat(filepath.Join(path...))
	return !errors.Is(err, fs.ErrNotExist)
}

// checkUnchanged refuses to choose between two histories if etcd ran or was restored after the import.
func (im *Import) checkUnchanged(r *datadir.Restored) error {
	advice := fmt.Sprintf("to keep Braid's data, move %s away; to import etcd's, move %s, %s, %s and %s out of %s on every member",
		im.Dir.Member(), datadir.IdentityFile, datadir.RestoredFile, datadir.StateDir, im.ownWAL(), im.Dir.Data)
	if r == nil || r.EtcdFingerprint == "" {
		if exists(im.Dir.Database()) {
			im.Logger.Warn("ignoring etcd's database in a data directory that is already initialized", zap.String("advice", advice))
		}
		return nil
	}
	now, err := im.Dir.Fingerprint()
	if err != nil || now == "" || now == r.EtcdFingerprint {
		return err
	}
	return fmt.Errorf("%s has changed since it was imported: %s", im.Dir.Database(), advice)
}

func (im *Import) run(ctx context.Context) error {
	began := time.Now()
	db, err := snapfile.Open(im.Dir.Database()) // its shared lock keeps etcd from starting
	if err != nil {
		return fmt.Errorf(`%w; to use a snapshot instead, run "braid restore SNAPSHOT --data-dir NEW" and start with --data-dir NEW`, err)
	}
	defer db.Close()
	log, cluster, forced, err := im.inspect(ctx, db)
	if err != nil {
		return err
	}
	im.Logger.Info("importing etcd data directory", zap.String("path", im.Dir.Member()), zap.Int("members", len(cluster.Founders)))
	if err := discard(im.Dir.Data); err != nil {
		return err
	}
	sometimes := rate.Sometimes{Interval: 2 * time.Second}
	// Clients may have seen more than the snapshot that etcdutl has restored, or than one member of several has.
	o := Options{KeepRevision: !log.FreshlyRestored() && !forced, Cluster: cluster, Logger: im.Logger, Progress: func(done, total int64) {
		sometimes.Do(func() {
			im.Logger.Info("import in progress", zap.Int64("done-bytes", done), zap.Int64("total-bytes", total))
		})
	}}
	res, err := install(im.Dir.Data, o, func(staging string, res *Result) (err error) {
		res.Term = log.Term()
		if res.EtcdFingerprint, err = im.Dir.Fingerprint(); err != nil {
			return err
		}
		// This walks the data, so damage is found before etcd's storage, which would crash on it, opens a copy.
		if res.ID, err = contentID(ctx, db); err != nil {
			return err
		}
		if log.Unapplied() == 0 {
			return readDatabase(ctx, db, staging, o, res)
		}
		path := filepath.Join(staging, "etcd.db")
		if err := log.Replay(ctx, path, im.Logger); err != nil {
			return err
		}
		replayed, err := snapfile.Open(path)
		if err != nil {
			return err
		}
		return errors.Join(readDatabase(ctx, replayed, staging, o, res), replayed.Close(), os.Remove(path))
	})
	if err != nil {
		return err
	}
	im.Logger.Info("imported etcd data directory; etcd's files are unchanged and no longer used", zap.String("path", im.Dir.Member()),
		zap.Int64("revision", int64(res.Revision)), zap.Int64("keys", res.Keys), zap.Int64("leases", res.Leases),
		zap.Bool("raise-revision", res.RaiseAbove > 0), zap.Bool("leases-renewable", !res.LeasesRetired), zap.Duration("took", time.Since(began)))
	return nil
}

// inspect reads the WAL and decides which cluster the directory founds. forced says that it leaves other members out.
func (im *Import) inspect(ctx context.Context, db *bbolt.DB) (_ *etcddir.Log, _ *datadir.InitialCluster, forced bool, _ error) {
	applied, records, err := raftState(db)
	if err != nil {
		return nil, nil, false, err
	}
	log, err := im.Dir.ReadLog(ctx, applied)
	if errors.Is(err, etcddir.ErrNoWAL) {
		err = fmt.Errorf("%w; pass the same --wal-dir as to etcd", err)
	}
	var members []pdpb.Store
	if err == nil {
		members, err = log.Members(records)
	}
	if err != nil {
		return nil, nil, false, fmt.Errorf(`%w; to use the database alone and lose writes that are only in the WAL, run "braid restore %s --skip-hash-check --data-dir NEW" and start with --data-dir NEW`,
			err, notation.ShellWord(im.Dir.Database()))
	}
	c := &datadir.InitialCluster{ID: log.ClusterID, Self: raftid.StoreID(log.MemberID), Founders: members}
	self := slices.IndexFunc(members, func(m pdpb.Store) bool { return m.ID == c.Self })
	switch {
	case self < 0:
		return nil, nil, false, fmt.Errorf("its member %s was removed or has not finished joining; %s", c.Self, migrationSteps)
	case len(members) == 1:
	case im.ForceNewCluster:
		im.Logger.Warn("importing one etcd member as a new cluster; writes that it does not know to be committed are lost", zap.Int("removed-members", len(members)-1))
		log.DropUncommitted()
		c.Founders = members[self : self+1]
	case !log.FreshlyRestored():
		return nil, nil, false, fmt.Errorf("it belongs to a cluster of %d members, and the others may have newer writes; %s; if the other members are lost, start once with --force-new-cluster",
			len(members), migrationSteps)
	}
	if len(c.Founders) == 1 && len(c.Founders[0].PeerURLs) == 0 {
		c.Founders[0].PeerURLs = im.PeerURLs
	}
	return log, c, len(c.Founders) < len(members), nil
}

const migrationSteps = `to migrate, (1) run the etcd cluster with its clients stopped, (2) run "etcdctl snapshot save etcd.db", (3) stop etcd, ` +
	`(4) run "braid restore etcd.db --keep-revision --data-dir NEW" on every member, (5) start braid on each with --data-dir NEW and an --initial-cluster that lists all members`

// raftState returns a database's consistent index and member records.
func raftState(db *bbolt.DB) (applied uint64, members [][]byte, err error) {
	err = snapfile.View(db, func(tx *bbolt.Tx) error {
		if meta := tx.Bucket([]byte("meta")); meta != nil {
			if v := meta.Get([]byte("consistent_index")); len(v) == 8 {
				applied = binary.BigEndian.Uint64(v)
			}
		}
		return snapfile.ForEach(tx, "members", func(_, v []byte) error {
			members = append(members, bytes.Clone(v))
			return nil
		})
	})
	return applied, members, err
}

// contentID hashes what is imported. The files that etcdutl restores from one snapshot need not be byte-identical.
func contentID(ctx context.Context, db *bbolt.DB) (uint64, error) {
	sum := sha256.New()
	var buf []byte
	err := snapfile.View(db, func(tx *bbolt.Tx) error {
		for i, bucket := range append([]string{"key", "lease"}, snapfile.SettingBuckets...) {
			if err := snapfile.ForEach(tx, bucket, func(k, v []byte) error {
				buf = pdpb.AppendBytes(pdpb.AppendBytes(append(buf[:0], byte(i)), k), v)
				sum.Write(buf)
				return ctx.Err()
			}); err != nil {
				return err
			}
		}
		return nil
	})
	return idOf(sum.Sum(nil)), err
}
