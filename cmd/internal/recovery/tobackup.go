package recovery

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/backuppb"
	"braid/mvcc"
)

func (r *Recovery) createBackup() (err error) {
	for _, s := range r.survivors {
		// The operator empties the data directories before the restore.
		if inside, err := within(r.o.Backup, s.dir); err != nil {
			return err
		} else if inside {
			return fmt.Errorf("backup directory %s is inside data directory %s: name another one", r.o.Backup, s.dir)
		}
	}
	if r.backup, err = backup.Create(r.o.Backup, backup.Options{}); err == nil {
		r.scratch = filepath.Join(r.o.Backup, workDir)
	}
	return err
}

// within reports whether path, which need not exist, is dir or lies below it.
func within(path, dir string) (bool, error) {
	want, err := os.Stat(dir)
	if err != nil {
		return false, err
	}
	if path, err = filepath.Abs(path); err != nil {
		return false, err
	}
	for {
		info, err := os.Stat(path)
		if err == nil {
			if os.SameFile(info, want) {
				return true, nil
			}
			path, err = filepath.EvalSymlinks(path)
		} else if errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		parent := filepath.Dir(path)
		if err != nil || parent == path {
			return false, err
		}
		path = parent
	}
}

// SaveBackup writes the recovered state to Options.Backup. The backup has the raised revision, and a restore
// compacts at the revision of a backup (U2).
func (r *Recovery) SaveBackup(ctx context.Context) (m *backup.Manifest, err error) {
	if err = r.export(ctx); err == nil {
		err = cmp.Or(r.removeScratch(), ctx.Err())
	}
	if err == nil {
		m, err = r.backup.Commit()
	}
	if err != nil {
		return nil, fmt.Errorf("failed to write the backup to %s: %w", r.o.Backup, err)
	}
	return m, nil
}

func (r *Recovery) export(ctx context.Context) error {
	leases, err := r.cover.leases()
	if err != nil {
		return err
	}
	first := &backuppb.ExportResponse{Header: backup.NewHeader(r.Plan.ClusterID, r.Plan.FirstRevision, r.directory.Settings, r.directory.Regions)}
	first.Header.Whole = true // a raised revision has no changes
	first.Header.RegionReplicas = int32(r.directory.RegionReplicas())
	for id, l := range leases {
		first.Leases = append(first.Leases, &backuppb.Lease{Id: id, Ttl: l.ttl, Remaining: l.remaining})
	}
	if err := r.backup.Add(first); err != nil {
		return err
	}
	_, err = r.cover.readKeys(ctx, mvcc.ScanOptions{}, leases, r.reporting("copying keys", r.Plan.Keys, func(v *mvcc.Version) error {
		return r.backup.Add(&backuppb.ExportResponse{Keys: []*backuppb.Key{{
			Key: bytes.Clone(v.Key), Value: v.Value, CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version, Lease: v.Lease,
		}}})
	}))
	return err
}
