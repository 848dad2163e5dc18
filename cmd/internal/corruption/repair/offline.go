package repair

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
	"braid/mvcc/engine"
)

// Engines returns the engine folders of a stopped member: the current one, and then its quarantined predecessors.
// A quarantine that the current engine does not name may be from an earlier generation of the cluster.
func Engines(dir string) ([]string, error) {
	current := filepath.Join(dir, datadir.StateDir)
	if interrupted, err := swapInterrupted(dir); err != nil {
		return nil, err
	} else if interrupted {
		current = filepath.Join(dir, salvageFolder)
	}
	record, err := ReadRecord(current)
	folders := []string{current}
	for _, name := range record.Quarantined {
		// An interrupted deletion or the operator may have removed it.
		if _, err := os.Stat(filepath.Join(dir, name)); !errors.Is(err, os.ErrNotExist) {
			folders = append(folders, filepath.Join(dir, name))
		}
	}
	return folders, err
}

// Leftovers returns the names of the quarantines and of an unfinished salvage in a data directory.
func Leftovers(dir string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.Name() == salvageFolder || strings.HasPrefix(e.Name(), quarantinePrefix) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// CopyReadable imports the intact replicas of the closed engine in from, and passes the others to damaged. It returns
// mvcc.ErrCorrupt if the list of replicas is unreadable.
func CopyReadable(ctx context.Context, from string, to *engine.Engine, damaged func(mvcc.Span, error)) (err error) {
	old, err := openSource(from)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, old.Close()) }()
	for i := range old.replicas {
		if err := old.copyReplica(ctx, to, &old.replicas[i].Descriptor); isDamage(err) {
			damaged(old.replicas[i].Descriptor.Span, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}
