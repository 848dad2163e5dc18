package repair

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/datadir"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/region/host"
	"braid/region/regionpb"
)

// A file holds parts of many regions and of the shared indexes, so a salvage builds a new engine:
//
//	copy    every readable replica is imported into salvageFolder, which rebuilds its indexes; a restart resumes here
//	commit  the new engine gets its record
//	swap    the old engine is renamed into quarantine, and the new one takes its place

const (
	salvageFolder    = ".salvage"
	quarantinePrefix = "quarantine-"
	// quarantinesMax ends the restarts of a node whose disk damages data faster than it is rebuilt.
	quarantinesMax = 3
	salvageMemory  = 16 << 20
	progressEvery  = 5 * time.Second
)

func (s *Store) salvageDir() string { return filepath.Join(s.cfg.Dir, salvageFolder) }

func (s *Store) salvage(ctx context.Context) error {
	if len(s.record.Quarantined) >= quarantinesMax {
		return fmt.Errorf("the engine was damaged again after %d unfinished repairs; replace the disk: %s", quarantinesMax, s.record.Damage)
	}
	s.cfg.Logger.Warn("salvaging the damaged state engine", zap.String("damage", s.record.Damage))
	var fresh *engine.Engine
	err := s.withReserve(func() (err error) {
		fresh, err = engine.Open(engine.Options{
			Dir: s.salvageDir(), CacheBytes: salvageMemory, MemTableBytes: salvageMemory, ReturnFailures: true, Space: reserveSpace{s},
		})
		return err
	})
	if err != nil {
		return errors.Join(err, os.RemoveAll(s.salvageDir()))
	}
	lowSpace, err := s.lowSpace()
	if err == nil {
		err = s.copyEngine(ctx, fresh, lowSpace)
	}
	switch err = errors.Join(err, fresh.Close()); {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil || len(s.Unrepairable) > 0:
		return errors.Join(err, os.RemoveAll(s.salvageDir()))
	}
	now := time.Now().UTC()
	quarantine := quarantinePrefix + now.Format("20060102T150405.000")
	s.record = Record{Diverged: s.record.Diverged, Quarantined: append(s.record.Quarantined, quarantine), LowSpace: lowSpace, Repaired: now}
	if err := s.withReserve(func() error { return s.record.write(s.salvageDir()) }); err != nil {
		return err
	}
	if err := datadir.Rename(s.stateDir(), filepath.Join(s.cfg.Dir, quarantine)); err != nil {
		return err
	}
	s.cfg.Logger.Warn("quarantined the damaged state engine until its replicas are rebuilt", zap.String("folder", quarantine))
	return datadir.Rename(s.salvageDir(), s.stateDir())
}

// resumeSwap completes a salvage that was interrupted between its two renames.
func (s *Store) resumeSwap() error {
	if _, err := os.Stat(s.stateDir()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	record, err := ReadRecord(s.salvageDir())
	if err != nil || record.Repaired.IsZero() {
		return err
	}
	return datadir.Rename(s.salvageDir(), s.stateDir())
}

// lowSpace reports whether the disk lacks room for a second engine and a quarter more.
func (s *Store) lowSpace() (bool, error) {
	free, freeErr := s.cfg.FreeBytes()
	size, sizeErr := folderBytes(s.stateDir())
	copied, copiedErr := folderBytes(s.salvageDir())
	return free+copied < size+size/4, errors.Join(freeErr, sizeErr, copiedErr)
}

func folderBytes(dir string) (total uint64, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			total += uint64(info.Size())
		} else if !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
	}
	return total, err
}

// copyEngine fills fresh with what is readable, or sets Unrepairable.
func (s *Store) copyEngine(ctx context.Context, fresh *engine.Engine, lowSpace bool) (err error) {
	var stored map[uint64][]byte
	var replicas []regionpb.Position
	old, err := engine.Inspect(nil, s.stateDir())
	if err == nil {
		defer func() { err = errors.Join(err, old.Close()) }()
		if stored, err = old.Positions(); err == nil {
			replicas, err = Replicas(stored)
		}
	}
	switch {
	case err == nil:
	case !errors.Is(err, mvcc.ErrCorrupt):
		return err
	case s.cfg.Unreplicated:
		return fmt.Errorf("its list of regions is unreadable and no other member has a copy; the data was left as it is; restore a backup: %w", err)
	default:
		s.cfg.Logger.Warn("the list of replicas is unreadable; their peers will rebuild all of them", zap.Error(err))
	}
	if lowSpace {
		s.cfg.Logger.Warn("not enough disk space to copy intact replicas; their peers will rebuild them")
		replicas = slices.DeleteFunc(replicas, func(p regionpb.Position) bool { return !s.onlyCopy(&p.Descriptor) })
	}
	logged := time.Now()
	for i := range replicas {
		d := &replicas[i].Descriptor
		switch err := s.copyReplica(ctx, old, fresh, &replicas[i], stored[uint64(d.ID)]); {
		case err == nil:
		case !errors.Is(err, mvcc.ErrCorrupt) && !errors.Is(err, engine.ErrStream):
			return err
		case s.onlyCopy(d):
			s.logFor(d).Error("the only copy of a region is damaged; keeping the engine as it is", zap.Error(err))
			s.Unrepairable = append(s.Unrepairable, *d)
		default:
			s.logFor(d).Warn("replica is damaged; its peers will rebuild it", zap.Error(err))
		}
		if time.Since(logged) > progressEvery {
			logged = time.Now()
			s.cfg.Logger.Info("salvage in progress", zap.Int("done", i+1), zap.Int("replicas", len(replicas)))
		}
	}
	return copyHostRecords(fresh, stored)
}

func (s *Store) copyReplica(ctx context.Context, old *engine.Inspector, fresh *engine.Engine, p *regionpb.Position, encoded []byte) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	d := &p.Descriptor
	if _, done, err := fresh.Position(uint64(d.ID)); done || err != nil {
		return err
	}
	if start := s.cfg.LogStart(d.ID); p.Index < start { // Pebble reads a damaged manifest up to the damage
		return fmt.Errorf("%w: the state ends at index %d and the log begins after %d", mvcc.ErrCorrupt, p.Index, start)
	}
	imp, err := fresh.NewImport(uint64(d.ID), d.Span)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, imp.Close()) }()
	if err := old.Export(ctx, d.Span, imp); err != nil {
		return err
	}
	return imp.Install(encoded)
}

func copyHostRecords(fresh *engine.Engine, stored map[uint64][]byte) error {
	batch := fresh.NewBatch()
	defer batch.Close()
	for id, value := range stored {
		if !host.IsReplicaPosition(id) {
			if err := batch.SetPosition(id, value); err != nil {
				return err
			}
		}
	}
	if err := host.ForbidBootstrap(batch); err != nil {
		return err
	}
	return batch.Commit()
}
