package compare

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"braid/cmd/internal/tools/bench/memlock"
	"braid/internal/backoff"
)

// filesPoll is also the longest time for which a lock holds a deleted file's space.
const filesPoll = 250 * time.Millisecond

// isDataFile matches Braid's tables and blob files, and etcd's database. Neither reads its WAL while it runs.
func isDataFile(name string) bool {
	ext := filepath.Ext(name)
	return ext == ".sst" || ext == ".blob" || name == "db"
}

// DiskUse is the space of all nodes during a period, in bytes. Data leaves out the WAL, logs and reserved space.
type DiskUse struct {
	End      int64 `json:"end"`
	Peak     int64 `json:"peak"`
	DataEnd  int64 `json:"data_end"`
	DataPeak int64 `json:"data_peak"`
}

// then covers both periods.
func (d DiskUse) then(next DiskUse) DiskUse {
	next.Peak, next.DataPeak = max(d.Peak, next.Peak), max(d.DataPeak, next.DataPeak)
	return next
}

// fileWatch keeps a cluster's data files locked in memory, and follows their size.
type fileWatch struct {
	tree    *memlock.Tree
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu           sync.Mutex
	use          DiskUse
	errLock, err error
}

func watchFiles(dir string) *fileWatch {
	ctx, cancel := context.WithCancel(context.Background())
	w := &fileWatch{tree: memlock.New(dir, isDataFile), cancel: cancel}
	w.running.Go(func() {
		for ok := true; ok; ok = backoff.Sleep(ctx, filesPoll) == nil {
			w.update()
		}
	})
	return w
}

func (w *fileWatch) update() {
	u, err := w.tree.Update()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.use = w.use.then(DiskUse{End: u.All, Peak: u.All, DataEnd: u.Wanted, DataPeak: u.Wanted})
	if errors.Is(err, memlock.ErrLock) {
		w.errLock = cmp.Or(w.errLock, err)
	} else {
		w.err = cmp.Or(w.err, err)
	}
}

// take returns the use since the last call.
func (w *fileWatch) take() DiskUse {
	w.mu.Lock()
	defer w.mu.Unlock()
	use := w.use
	w.use.Peak, w.use.DataPeak = use.End, use.DataEnd
	return use
}

// stop releases the files. It returns the first failure to lock one apart from other errors.
func (w *fileWatch) stop() (errLock, err error) {
	w.cancel()
	w.running.Wait()
	return w.errLock, errors.Join(w.err, w.tree.Close())
}
