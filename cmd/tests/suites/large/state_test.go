package large

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"braid/cmd/tests/dataset"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// state is what a run keeps between invocations. A stage records a change of the cluster before it makes it.
type state struct {
	Members []*member
	// Bytes is the size of the generated keys and values, and Compression its ratio to one node's restored files.
	Bytes       int64
	Compression float64
	AgedRounds  int
	// Deleting says that the volume after the DeletedVolumes may be gone too.
	DeletedVolumes int64
	Deleting       bool
	// BackedUp says that the backup in the run's directory is complete, and has the keys that the model expects.
	BackedUp bool
	// IdleCores is the lowest CPU use under the load alone, by the number of nodes.
	IdleCores map[int]float64
	Cleaned   bool
	Results   map[string]result
}

// life is the run of one data set at one scale. Its nodes outlast the stages.
type life struct {
	model
	ctx   context.Context // ends on an interrupt
	t     *testing.T
	dir   string
	bin   string
	state state
	nodes map[*member]*proc.Node
}

func runDir(set dataset.Set, scale float64) string {
	mode := "cluster"
	if *oneNode {
		mode = "one-node"
	}
	// These change the costs, so such a run is compared only with its like.
	if *regionMiB > 0 {
		mode += fmt.Sprint("-region", *regionMiB)
	}
	if *steadyRate > 0 {
		mode += fmt.Sprint("-rate", *steadyRate)
	}
	return filepath.Join(*baseDir, fmt.Sprintf("%s-%.6g-%s", set.Name, scale, mode))
}

func openLife(ctx context.Context, t *testing.T, set dataset.Set) *life {
	l := &life{model: newModel(set, *scale), ctx: ctx, t: t, bin: tc.Braid(t), nodes: map[*member]*proc.Node{}}
	l.dir = tc.Value(filepath.Abs(runDir(set, *scale)))(t)
	tc.Must(t, os.MkdirAll(filepath.Dir(l.dir), 0o755))
	lock := tc.Value(os.Create(l.dir + ".lock"))(t)
	t.Cleanup(func() { tc.Must(t, lock.Close()) })
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		t.Fatalf("another run uses %s: %v", l.dir, err)
	}
	if *fresh {
		tc.Must(t, os.RemoveAll(l.dir))
	}
	tc.Must(t, os.MkdirAll(l.dir, 0o755))
	l.state = tc.Value(readState(l.dir))(t)
	l.deletedVolumes = l.state.DeletedVolumes
	return l
}

func newState() state {
	return state{IdleCores: map[int]float64{}, Results: map[string]result{}}
}

const stateFile = "state.json"

// readState returns an empty state for a run that has not begun.
func readState(dir string) (state, error) {
	s := newState()
	path := filepath.Join(dir, stateFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err != nil {
		return s, fmt.Errorf("failed to read %s: %w", path, err)
	}
	return s, nil
}

func (l *life) save() error {
	data, err := json.MarshalIndent(l.state, "", "  ")
	if err != nil {
		return err
	}
	path := filepath.Join(l.dir, stateFile)
	if err := os.WriteFile(path+".new", data, 0o644); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

func (l *life) backupDir() string { return filepath.Join(l.dir, "backup") }

func (l *life) dataDir(m *member) string { return filepath.Join(l.dir, m.Name, "data") }

func (l *life) removeData() error {
	err := os.RemoveAll(l.backupDir())
	for _, m := range l.state.Members {
		err = errors.Join(err, os.RemoveAll(l.dataDir(m)))
	}
	return err
}

// diskUse returns the space of the files below a directory, which may change meanwhile.
func diskUse(dir string) (bytes int64, err error) {
	const blockBytes = 512 // of stat(2)
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			bytes += info.Sys().(*syscall.Stat_t).Blocks * blockBytes
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	return bytes, err
}

// checkSpace refuses a run that would not fit the disk.
func (l *life) checkSpace() error {
	// Beside the replicas, the disk holds a backup, or moved replicas whose old copies are not reclaimed yet.
	// Braid moves no replica to a disk with less than 10 GiB free, and warns below 7.5 GiB.
	const nodeBytes, freeBytes = 512 * mib, 10 * gib // nodeBytes is for the reserve and the WAL
	copies, nodes := replicas+1.5, int64(grownNodes)
	if *oneNode {
		copies, nodes = 2, 1
	}
	need := int64(copies**scale*float64(l.set.FullDisk)) + nodes*nodeBytes + freeBytes
	used, err := diskUse(l.dir)
	if err != nil {
		return err
	}
	var disk syscall.Statfs_t
	if err := syscall.Statfs(l.dir, &disk); err != nil {
		return err
	}
	if have := used + int64(disk.Bavail)*int64(disk.Bsize); have < need {
		return fmt.Errorf("this run needs %.0f GiB in %s, which has %.0f; free some space, or use another -dir, a lower -scale or -one-node",
			float64(need)/gib, l.dir, float64(have)/gib)
	}
	return nil
}
