package repair

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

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
	// Missing are the spans that were not copied from them.
	Missing []mvcc.Span `json:"missing,omitempty"`
	// Approved lets a postponed salvage proceed without the Proved spans, of which peers have intact copies.
	Approved bool        `json:"approved,omitempty"`
	Proved   []mvcc.Span `json:"proved,omitempty"`
	// Unusable is set if the damage keeps the engine from running, so that its salvage cannot be postponed.
	Unusable bool `json:"unusable,omitempty"`
	// Alarmed is set while the CORRUPT alarm may be raised because this repair cannot proceed.
	Alarmed  bool      `json:"alarmed,omitempty"`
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

func (r *Record) write(stateDir string, replace func(path string, data []byte) error) error {
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return replace(filepath.Join(stateDir, recordFile), append(data, '\n'))
}

// HasDiverged reports whether span overlaps a diverged one. A split or merge may have followed the verdict.
func (r *Record) HasDiverged(span mvcc.Span) bool { return overlaps(r.Diverged, span) }

// Lacks reports whether a salvage left a part of span in the quarantine.
func (r *Record) Lacks(span mvcc.Span) bool { return overlaps(r.Missing, span) }

func overlaps(spans []mvcc.Span, span mvcc.Span) bool {
	for _, s := range spans {
		if !s.Intersect(span).Empty() {
			return true
		}
	}
	return false
}
