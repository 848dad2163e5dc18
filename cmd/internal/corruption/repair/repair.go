// Package repair removes corrupt replicas from a store's engine, so that their peers rebuild them.
//
// A running node only records what it found and restarts, which also empties every cache that may hold wrong data.
// The repair runs at the next start, before any replica does. It never touches the WAL: a replica without state keeps
// its votes and acknowledged entries, and asks its leader for a snapshot (D4, Q3).
package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/dirhandle"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/region/host"
	"braid/region/regionpb"
)

// ErrRestart marks a failure that the node's next start repairs.
var ErrRestart = errors.New("the node must restart to repair its data")

// Config describes a locked data directory.
type Config struct {
	Dir  string
	Self raftid.StoreID
	// Unreplicated is set if regions have no other replicas. It decides when their descriptors are unreadable.
	Unreplicated bool
	// LogStart returns the index before the first entry of a group's log.
	LogStart  func(raftid.GroupID) uint64
	FreeBytes func() (uint64, error)
	Logger    *zap.Logger
}

// Store is the repair status of a data directory. It is safe for concurrent use after DropDiverged.
type Store struct {
	// Unrepairable are the damaged regions that have no other voter. If there are any, the engine is still damaged.
	Unrepairable []pdpb.Descriptor

	cfg       Config
	postponed *inventory // set by Open
	mu        sync.Mutex
	record    Record
	replace   func(path string, data []byte) error // writes the record
}

// Open replaces a damaged engine. It must precede engine.Open, and can be interrupted at any point.
func Open(ctx context.Context, cfg Config) (s *Store, err error) {
	s = &Store{cfg: cfg, replace: datadir.ReplaceFile}
	if err := s.resumeSwap(); err != nil {
		return nil, fmt.Errorf("failed to complete an interrupted repair: %w", err)
	}
	if err := os.RemoveAll(s.trashDir()); err != nil {
		return nil, err
	}
	if s.record, err = ReadRecord(s.stateDir()); err != nil {
		return nil, err
	}
	if s.record.Damage == "" {
		if err := os.RemoveAll(s.salvageDir()); err != nil {
			return nil, err
		}
		if err = s.checkFiles(); errors.Is(err, mvcc.ErrCorrupt) {
			err = s.MarkDamaged(err)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot open the state engine: %w", err)
		}
	}
	if s.record.Damage != "" {
		if err := s.salvage(ctx); err != nil {
			return nil, fmt.Errorf("failed to repair %s: %w", s.stateDir(), err)
		}
	}
	return s, nil
}

func (s *Store) stateDir() string { return filepath.Join(s.cfg.Dir, datadir.StateDir) }

// Pin writes later records through the handle of the engine's folder, which Open may have replaced. It must precede
// engine.Open.
func (s *Store) Pin(state *dirhandle.Dir) {
	s.replace = func(path string, data []byte) error { return datadir.ReplaceIn(state, path, data) }
}

// checkFiles looks for missing and truncated files. It reads only the manifest.
func (s *Store) checkFiles() (err error) {
	in, err := engine.Inspect(nil, s.stateDir())
	if errors.Is(err, mvcc.ErrCorrupt) {
		return err
	} else if err != nil {
		return nil // engine.Open creates the store, or reports why it cannot
	}
	defer func() { err = errors.Join(err, in.Close()) }()
	for _, f := range in.Files() {
		if err := in.CheckSize(f); err != nil {
			return err
		}
	}
	return nil
}

// Record returns the current status.
func (s *Store) Record() Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.record
}

func (s *Store) update(change func(*Record)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.record
	change(&next)
	if err := s.withReserve(func() error { return next.write(s.stateDir(), s.replace) }); err != nil {
		return fmt.Errorf("failed to write the repair record: %w", err)
	}
	s.record = next
	return nil
}

// MarkDamaged makes the next start salvage the engine.
func (s *Store) MarkDamaged(cause error) error {
	return s.update(func(r *Record) { r.Damage = cause.Error() })
}

// MarkDiverged makes the next start drop the replicas of span. A majority must hold a verified copy (Q2).
func (s *Store) MarkDiverged(span mvcc.Span) error {
	return s.update(func(r *Record) { r.Diverged = append(r.Diverged, span) })
}

// DropDiverged removes the state of diverged replicas, before any replica runs. It returns their regions.
func (s *Store) DropDiverged(e *engine.Engine) (dropped []pdpb.RegionID, err error) {
	record := s.Record()
	if len(record.Diverged) == 0 {
		return nil, nil
	}
	stored, err := e.Positions()
	if err != nil {
		return nil, err
	}
	replicas, err := Replicas(stored)
	if err != nil {
		return nil, err
	}
	for i := range replicas {
		d := &replicas[i].Descriptor
		if !record.HasDiverged(d.Span) || s.onlyCopy(d) || s.Withheld(d.Span) {
			continue
		}
		if _, err := e.Drop(d.Span, uint64(d.ID)); err != nil {
			return nil, fmt.Errorf("failed to drop the diverged replica of region %d: %w", d.ID, err)
		}
		s.logFor(d).Warn("dropped a diverged replica; its peers will rebuild it")
		dropped = append(dropped, d.ID)
	}
	return dropped, s.update(func(r *Record) { r.Diverged, r.Repaired = nil, time.Now() })
}

// DeleteQuarantine deletes the damaged engines. They must no longer hold the only copy of anything (Q4).
func (s *Store) DeleteQuarantine() error {
	for _, name := range s.Record().Quarantined {
		// Renamed first, so that recovery never reads half an engine. Open completes the deletion.
		err := s.withReserve(func() error { return datadir.Rename(filepath.Join(s.cfg.Dir, name), s.trashDir()) })
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		if err := os.RemoveAll(s.trashDir()); err != nil {
			return err
		}
	}
	return s.update(func(r *Record) { r.Quarantined, r.Missing = nil, nil })
}

func (s *Store) trashDir() string { return filepath.Join(s.cfg.Dir, ".deleting") }

// RebuildShortage estimates the bytes that the disk lacks to rebuild the engine next to its quarantine.
func (s *Store) RebuildShortage() (uint64, error) {
	free, freeErr := s.cfg.FreeBytes()
	rebuilt, err := folderBytes(s.stateDir())
	var need uint64
	for _, name := range s.Record().Quarantined {
		size, sizeErr := folderBytes(filepath.Join(s.cfg.Dir, name))
		need, err = max(need, withMargin(size)), errors.Join(err, sizeErr)
	}
	return need - min(need, free+rebuilt), errors.Join(freeErr, err)
}

// SetAlarmed records whether the repair has raised the CORRUPT alarm.
func (s *Store) SetAlarmed(raised bool) error {
	return s.update(func(r *Record) { r.Alarmed = raised })
}

func (s *Store) onlyCopy(d *pdpb.Descriptor) bool {
	return !slices.ContainsFunc(d.Peers, func(p pdpb.Peer) bool { return p.Store != s.cfg.Self && p.Role != pdpb.Learner })
}

func (s *Store) logFor(d *pdpb.Descriptor) *zap.Logger {
	return s.cfg.Logger.With(zap.Uint64("region", uint64(d.ID)), zap.Stringer("range", d.Span))
}

// Replicas decodes the replicas' positions among an engine's, in the order of their ids.
func Replicas(stored map[uint64][]byte) (replicas []regionpb.Position, err error) {
	for _, id := range slices.Sorted(maps.Keys(stored)) {
		if !host.IsReplicaPosition(id) {
			continue
		}
		p, err := regionpb.DecodePosition(stored[id])
		if err != nil {
			return nil, fmt.Errorf("%w: position of region %d: %w", mvcc.ErrCorrupt, id, err)
		}
		replicas = append(replicas, p)
	}
	return replicas, nil
}
