package repair

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"braid/cmd/internal/datadir"
	"braid/mvcc"
)

// recordFile lies in the engine's folder, so that it is moved or replaced with the data that it describes.
const recordFile = "repair.json"

// Record is the repair status of an engine.
type Record struct {
	// Damage is the error that calls for a salvage at the next start.
	Damage string `json:"damage,omitempty"`
	// Diverged are the spans whose replicas the next start drops.
	Diverged []mvcc.Span `json:"diverged,omitempty"`
	// Quarantined names the folders of this engine's damaged predecessors.
	Quarantined []string `json:"quarantined,omitempty"`
	// LowSpace is set if the disk cannot hold both those and the rebuilt replicas.
	LowSpace bool      `json:"lowSpace,omitempty"`
	Repaired time.Time `json:"repaired,omitzero"`
}

// ReadRecord returns the record in an engine's folder. It is empty if the engine never needed a repair.
func ReadRecord(stateDir string) (r Record, err error) {
	path := filepath.Join(stateDir, recordFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &r)
	}
	for _, name := range r.Quarantined {
		if ok, _ := filepath.Match(quarantinePrefix+"*", name); !ok { // these folders get deleted
			err = fmt.Errorf("%q is not a quarantine folder", name)
		}
	}
	if err != nil {
		return Record{}, fmt.Errorf("failed to read %s: %w", path, err)
	}
	return r, nil
}

func (r *Record) write(stateDir string) error {
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return datadir.ReplaceFile(filepath.Join(stateDir, recordFile), append(data, '\n'))
}

// HasDiverged reports whether span overlaps a diverged one. A split or merge may have followed the verdict.
func (r *Record) HasDiverged(span mvcc.Span) bool {
	for _, s := range r.Diverged {
		if !s.Intersect(span).Empty() {
			return true
		}
	}
	return false
}
