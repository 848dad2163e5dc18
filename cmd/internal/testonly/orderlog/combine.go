package orderlog

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"

	"braid/pd/pdpb"
)

// ErrDiverged reports that two replicas applied different things at one position.
var ErrDiverged = errors.New("orderlog: replicas diverged")

// Combine writes the cluster's log below the directory out from the journals in the data directories
// of all nodes, former members included. It serves clusters in which no node applies everything.
// The cluster must be idle: a revision that no journal has is ErrHole.
func Combine(out string, dataDirs []string) error {
	type position struct {
		region pdpb.RegionID
		at     place
	}
	type recorded struct {
		dir  string
		data []byte
	}
	seen := map[position]recorded{}
	merge := merger{last: 1}
	for _, dir := range dataDirs {
		file, err := os.Open(filepath.Join(dir, Dir, journalName))
		if err != nil {
			return err
		}
		_, err = readJournal(file, func(f *frame) error {
			if f.kind != frameRegion && f.kind != frameEvent {
				return nil
			}
			pos, data := position{f.region, f.at}, f.append(nil)
			if first, ok := seen[pos]; !ok {
				seen[pos] = recorded{dir, data}
				merge.add(f)
			} else if !bytes.Equal(first.data, data) {
				return fmt.Errorf("%w: item %d of region %d differs from %s", ErrDiverged, f.at.item, f.region, first.dir)
			}
			return nil
		})
		if err := errors.Join(err, file.Close()); err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
	}
	requests, err := merge.through(math.MaxUint64)
	if err != nil {
		return err
	}
	dir := filepath.Join(out, Dir, "wal")
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	w, err := createWAL(dir) // fails if there is a log
	if err != nil {
		return err
	}
	return errors.Join(w.append(requests), w.close())
}
