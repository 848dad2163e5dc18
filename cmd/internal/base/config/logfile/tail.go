package logfile

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// logrotate's copytruncate copies the file, syncs the copy, and truncates the file. That destroys what was written during
// the sync. These bounds cover a slow sync, at a few thousand records a second.
const (
	tailAge      = 10 * time.Second
	tailBytesMax = 8 << 20
)

// tail has the last bytes of a file.
type tail struct {
	data   []byte
	writes []write // that make up data
}

type write struct {
	at   time.Time
	size int
}

func (t *tail) add(now time.Time, p []byte) {
	if len(p) == 0 {
		return
	}
	t.data, t.writes = append(t.data, p...), append(t.writes, write{now, len(p)})
	for len(t.writes) > 1 && (len(t.data) > tailBytesMax || now.Sub(t.writes[0].at) > tailAge) {
		t.data, t.writes = t.data[t.writes[0].size:], t.writes[1:]
	}
}

// uncopied returns the lines that no copy beside the file has. The file had a size before it was truncated.
func (t *tail) uncopied(path string, size int64) []byte {
	if len(t.data) == 0 {
		return nil
	}
	dir, name := filepath.Split(path)
	stem := strings.TrimSuffix(name, filepath.Ext(name)) // logrotate may put its number before the extension
	entries, _ := os.ReadDir(dir)                        // without a copy, all lines are repeated
	since := t.writes[0].at.Add(-time.Second)            // file times can be that coarse
	copied := 0
	for _, entry := range entries {
		if entry.Name() == name || !strings.HasPrefix(entry.Name(), stem) || !entry.Type().IsRegular() {
			continue
		}
		if info, err := entry.Info(); err == nil && info.ModTime().Before(since) {
			continue
		}
		other := filepath.Join(dir, entry.Name())
		n, err := t.foundIn(other, size)
		if os.IsNotExist(err) { // it has just been compressed
			n, _ = t.foundIn(other+".gz", size)
		}
		copied = max(copied, n)
	}
	return t.data[bytes.LastIndexByte(t.data[:copied], '\n')+1:]
}

// foundIn returns how many bytes of the tail another file has at the same place, even if it cannot be read to its end.
func (t *tail) foundIn(path string, size int64) (int, error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	start := size - int64(len(t.data))
	var r io.Reader = io.NewSectionReader(file, start, int64(len(t.data)))
	if filepath.Ext(path) == ".gz" {
		r, err = gzip.NewReader(file)
		if err != nil {
			return 0, err
		}
		if _, err := io.CopyN(io.Discard, r, start); err != nil {
			return 0, err
		}
	}
	theirs, err := io.ReadAll(io.LimitReader(r, int64(len(t.data))))
	if !bytes.HasPrefix(t.data, theirs) {
		return 0, err
	}
	return len(theirs), err
}
