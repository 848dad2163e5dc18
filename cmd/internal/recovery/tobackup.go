package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"braid/cmd/internal/backup"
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
	if err = r.fillBackup(ctx); err == nil {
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

func (r *Recovery) fillBackup(ctx context.Context) error {
	h := backup.NewHeader(r.Plan.ClusterID, r.Plan.FirstRevision, r.directory.Settings, r.directory.Regions)
	h.Whole = true // a raised revision has no changes
	h.RegionReplicas = int32(r.directory.RegionReplicas())
	if err := r.backup.Begin(h); err != nil {
		return err
	}
	return r.copyTo(ctx, r.backup)
}
