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

	"braid/cmd/internal/rescue/repository"
)

// lastRunBytes is the fixed size of the file, which is rewritten in place.
const lastRunBytes = 128

// lastRun is the file in which a run leaves its newest checkpoint for the next. An empty destination cannot say
// whether it is new, or hides a volume that is not mounted (J10).
type lastRun string

func newLastRun(workDir, location string) lastRun {
	sum := sha256.Sum256([]byte(location))
	return lastRun(filepath.Join(workDir, fmt.Sprintf("braid-repository-%d-%x", os.Geteuid(), sum[:12])))
}

// open refuses what other users of the work directory may have put there.
func (l lastRun) open(flag int) (*os.File, error) {
	f, err := os.OpenFile(string(l), flag|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && (!info.Mode().IsRegular() || int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid()) {
		err = fmt.Errorf("%s is not this user's file", l)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// load returns the zero value if no run is known.
func (l lastRun) load() (id repository.Identity, err error) {
	f, err := l.open(os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return id, nil
	} else if err != nil {
		return id, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, lastRunBytes))
	if json.Unmarshal(data, &id) != nil {
		id = repository.Identity{Sequence: 1} // a torn file still shows that there was a repository
	}
	return id, err
}

// save does not sync: after a crash, an earlier checkpoint serves too.
func (l lastRun) save(id repository.Identity) error {
	data, err := json.Marshal(id)
	if err != nil {
		return err
	}
	f, err := l.open(os.O_WRONLY | os.O_CREATE)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "%-*s\n", lastRunBytes-1, data)
	return errors.Join(err, f.Close())
}
