package repair

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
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
	missing, wait, err := s.build(ctx)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil || len(s.Unrepairable) > 0:
		return errors.Join(err, os.RemoveAll(s.salvageDir()))
	case wait != nil:
		if err := errors.Join(os.RemoveAll(s.salvageDir()), s.postpone(wait)); err != nil || s.Postponed() {
			return err
		}
		return s.salvage(ctx) // unusable, so it is not postponed again
	}
	now := time.Now().UTC()
	quarantine := quarantinePrefix + now.Format("20060102T150405.000")
	s.record = Record{
		Diverged: s.record.Diverged, Quarantined: append(s.record.Quarantined, quarantine), Missing: append(s.record.Missing, missing...),
		Alarmed: s.record.Alarmed, Repaired: now,
	}
	if err := s.withReserve(func() error { return s.record.write(s.salvageDir(), datadir.ReplaceFile) }); err != nil {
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
	if interrupted, err := swapInterrupted(s.cfg.Dir); !interrupted {
		return err
	}
	return datadir.Rename(s.salvageDir(), s.stateDir())
}

func swapInterrupted(dir string) (bool, error) {
	if _, err := os.Stat(filepath.Join(dir, datadir.StateDir)); !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	record, err := ReadRecord(filepath.Join(dir, salvageFolder))
	return !record.Repaired.IsZero(), err
}

func folderBytes(dir string) (total uint64, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			total += uint64(info.Size())
		} else if !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
	}
	return total, err
}

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

func (s *Store) openEngine(dir string, damaged bool) (e *engine.Engine, err error) {
	err = s.withReserve(func() (err error) {
		e, err = engine.Open(engine.Options{
			Dir: dir, CacheBytes: salvageMemory, MemTableBytes: salvageMemory, ReturnFailures: true, Space: reserveSpace{s}, TolerateCorruption: damaged,
		})
		return err
	})
	return e, err
}

// build fills salvageFolder and returns the spans that it lacks. Instead it may set Unrepairable, or return the
// inventory of a salvage that must wait.
func (s *Store) build(ctx context.Context) (missing []mvcc.Span, wait *inventory, err error) {
	old, err := openSource(s.stateDir())
	switch {
	case err == nil:
	case !errors.Is(err, mvcc.ErrCorrupt):
		return nil, nil, err
	case s.cfg.Unreplicated:
		return nil, nil, fmt.Errorf("its list of regions is unreadable and no other member has a copy; the data was left as it is; restore a backup: %w", err)
	default:
		s.cfg.Logger.Warn("the list of replicas is unreadable; their peers will rebuild all of them", zap.Error(err))
	}
	defer func() { err = errors.Join(err, old.Close()) }()
	free, freeErr := s.cfg.FreeBytes()
	size, sizeErr := folderBytes(s.stateDir())
	copied, copiedErr := folderBytes(s.salvageDir())
	if err := errors.Join(freeErr, sizeErr, copiedErr); err != nil {
		return nil, nil, err
	}
	wanted := old.replicas
	if free += copied; free < withMargin(size) {
		s.cfg.Logger.Warn("not enough disk space to copy the whole state engine; measuring its replicas")
		v, err := s.takeInventory(ctx, old)
		if err != nil || len(s.Unrepairable) > 0 {
			return nil, nil, err
		}
		omitted, postpone := s.choose(v, free)
		if postpone {
			return nil, v, nil
		}
		for _, d := range v.damaged {
			omitted = append(omitted, d.Span)
		}
		wanted = slices.DeleteFunc(wanted, func(p regionpb.Position) bool {
			omit := covered(omitted, p.Descriptor.Span) && !s.onlyCopy(&p.Descriptor)
			if omit {
				missing = append(missing, p.Descriptor.Span)
			}
			return omit
		})
	}
	fresh, err := s.openEngine(s.salvageDir(), false)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, fresh.Close()) }()
	damaged, err := s.eachReplica(ctx, wanted, func(p *regionpb.Position) error { return old.copyReplica(ctx, fresh, &p.Descriptor) })
	if err != nil {
		return nil, nil, err
	}
	for _, d := range damaged {
		missing = append(missing, d.Span)
	}
	return missing, nil, forbidBootstrap(fresh, old.stored)
}

// eachReplica calls read for replicas. It returns the damaged ones that have other voters, and adds the rest to
// Unrepairable.
func (s *Store) eachReplica(ctx context.Context, replicas []regionpb.Position, read func(*regionpb.Position) error) (damaged []pdpb.Descriptor, err error) {
	logged := time.Now()
	for i := range replicas {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		p, d := &replicas[i], &replicas[i].Descriptor
		if start := s.cfg.LogStart(d.ID); p.Index < start { // Pebble reads a damaged manifest up to the damage
			err = fmt.Errorf("%w: the state ends at index %d and the log begins after %d", mvcc.ErrCorrupt, p.Index, start)
		} else {
			err = read(p)
		}
		switch {
		case err == nil:
		case !isDamage(err):
			return nil, err
		case s.onlyCopy(d):
			s.logFor(d).Error("the only copy of a region is damaged; keeping the engine as it is", zap.Error(err))
			s.Unrepairable = append(s.Unrepairable, *d)
		default:
			s.logFor(d).Warn("replica is damaged; its peers will rebuild it", zap.Error(err))
			damaged = append(damaged, *d)
		}
		if time.Since(logged) > progressEvery {
			logged = time.Now()
			s.cfg.Logger.Info("salvage in progress", zap.Int("done", i+1), zap.Int("replicas", len(replicas)))
		}
	}
	return damaged, nil
}
