package diskspace

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"braid/cmd/internal/base/disk/datadir"
)

// An estimate of what Pebble writes when it opens: its options, and a manifest that lists every file.
const startBytesMin, startBytesPerFile = 64 << 10, 512

// CheckStart fails if there is no room to open the engine. Pebble panics if it cannot write its manifest.
func (g *Guard) CheckStart(engineDir string) error {
	s := g.Sample()
	if s.Level != Full {
		return nil
	}
	files, err := os.ReadDir(engineDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var manifest int64 // the old one also has history, so the new one is no larger
	for _, f := range files {
		if strings.HasPrefix(f.Name(), "MANIFEST-") {
			info, err := f.Info()
			if err != nil {
				return err
			}
			manifest = max(manifest, info.Size())
		}
	}
	need := startBytesMin + min(manifest, startBytesPerFile*int64(len(files)))
	if s.Available+s.Reserve >= need {
		return nil
	}
	// Only an allocation can tell: root may use blocks that do not count as available.
	if err := datadir.SetReserve(g.cfg.Dir, need); err != nil {
		return fmt.Errorf("failed to reserve space for the start in %s: %w", g.cfg.Dir, err)
	}
	return nil
}
