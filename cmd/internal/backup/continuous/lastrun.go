package continuous

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"braid/cmd/internal/backup/repository"
	"braid/raftstore/wal"
)

// lastRunBytes is the fixed size of the file, which is rewritten in place.
const lastRunBytes = 128

// lastRun is the file in which a run leaves its newest checkpoint for the next. An empty destination cannot say
// whether it is new, or hides a volume that is not mounted (J10).
type lastRun string

// runRecord is the content of that file.
type runRecord struct {
	repository.Identity
	// Secret conceals the cursors in the catalog of an encrypted repository.
	Secret string `json:"secret,omitempty"`
}

// statePath names a file that belongs to this user and one destination.
func statePath(o Options, kind string) string {
	sum := sha256.Sum256([]byte(o.Location))
	return filepath.Join(o.StateDir, fmt.Sprintf("braid-%s-%d-%x", kind, os.Geteuid(), sum[:12]))
}

// openOwn refuses what other users of the directory may have put there.
func openOwn(path string, flag int) (*os.File, error) {
	f, err := os.OpenFile(path, flag|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && (!info.Mode().IsRegular() || int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid()) {
		err = fmt.Errorf("%s is not this user's file", path)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// load returns the zero value if no run is known.
func (l lastRun) load() (id runRecord, err error) {
	f, err := openOwn(string(l), os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return id, nil
	} else if err != nil {
		return id, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, lastRunBytes))
	if json.Unmarshal(data, &id) != nil {
		id = runRecord{Identity: repository.Identity{Sequence: 1}} // a torn file still shows that there was a repository
	}
	return id, err
}

// save needs to sync only once in a run: after a crash, an earlier checkpoint serves too.
func (l lastRun) save(id runRecord, sync bool) error {
	data, err := json.Marshal(id)
	if err != nil {
		return err
	}
	f, err := openOwn(string(l), os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "%-*s\n", lastRunBytes-1, data)
	if err == nil && sync {
		err = errors.Join(f.Sync(), wal.OS.SyncDir(filepath.Dir(string(l))))
	}
	return errors.Join(err, f.Close())
}
