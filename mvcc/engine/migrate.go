package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"braid/internal/cursor"
	"braid/mvcc"
)

// ErrBusy postpones a step of the migration in favour of other writes.
var ErrBusy = errors.New("engine: busy")

// keyMigration holds the state of the migration: plain1 uvarint(bytes passed) next key. Without a next key it is done.
var keyMigration = []byte{spaceMeta, 'm', 'i', 'g', 'r', 'a', 't', 'i', 'o', 'n'}

// migration rewrites the versions that are still in format 2. New ones are always written in format 3.
type migration struct {
	next   []byte       // the first engine key not passed yet; guarded by Engine.rewriting
	passed atomic.Int64 // logical bytes before next
	done   atomic.Bool
}

func (m *migration) load(db *pebble.DB) (err error) {
	enc, closer, err := db.Get(keyMigration)
	if errors.Is(err, pebble.ErrNotFound) {
		m.next = []byte{spaceUser}
		return nil
	} else if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closer.Close()) }()
	if enc, err = decodePlain(enc); err != nil {
		return err
	}
	r := cursor.New(enc)
	passed := int64(r.Uvarint())
	if r.Failed() {
		return fmt.Errorf("%w: % x", errBadValue, enc)
	}
	m.set(bytes.Clone(r.Rest()), passed)
	return nil
}

func (m *migration) set(next []byte, passed int64) {
	m.next = next
	m.passed.Store(passed)
	m.done.Store(len(next) == 0)
}

// beginMigration precedes the first write. It raises the directory's format, so that releases which know only format 2
// refuse it. A store without versions has nothing to rewrite.
func (e *Engine) beginMigration(format int) error {
	if format < formatMetadata {
		if err := writeFormat(e.o.FS, e.o.Dir); err != nil {
			return err
		}
	}
	if e.migration.done.Load() || e.maxMod.Load() != 0 {
		return nil
	}
	if err := e.db.Set(keyMigration, encodeMigration(nil, 0), pebble.NoSync); err != nil {
		return fmt.Errorf("engine: state of the migration: %w", err)
	}
	e.migration.set(nil, 0)
	return nil
}

func encodeMigration(next []byte, passed int64) []byte {
	return append(binary.AppendUvarint([]byte{plain1}, uint64(passed)), next...)
}

// Migrated estimates the share of the data that Migrate has passed. It is 1 only when no record in format 2 is left.
func (e *Engine) Migrated() float64 {
	if e.migration.done.Load() {
		return 1
	}
	return min(float64(e.migration.passed.Load())/float64(max(e.LogicalBytes(), 1)), 0.99)
}

// Migrate rewrites the next few records in format 3, and returns their logical bytes. Call it
// until Migrated returns 1; it resumes after a restart. After ErrBusy or ErrNoRoom it has changed nothing.
//
// A record is replaced in one batch, which also holds the cursor, so readers and a crash see it exactly once. Batches
// only add versions. MVCC GC and imports remove them, and are kept apart from a step, or it would bring them back.
func (e *Engine) Migrate() (rewritten int64, err error) {
	m := &e.migration
	switch {
	case m.done.Load():
		return 0, nil
	case e.spaceIsShort(): // the old values stay on disk until they are reclaimed
		return 0, ErrNoRoom
	case e.o.TolerateCorruption: // no LSM compaction would remove the old records
		return 0, ErrBusy
	case e.pressure.behind.Load() || e.Stalled():
		return 0, ErrBusy
	}
	e.rewriting.Lock()
	defer e.rewriting.Unlock()
	if m.done.Load() {
		return 0, nil
	}
	run := e.installs.beginGC()
	defer e.installs.endGC(run)
	s := migrationStep{b: e.db.NewBatch(), passed: m.passed.Load()}
	defer func() { err = errors.Join(err, s.b.Close()) }()
	it, err := e.db.NewIter(&pebble.IterOptions{LowerBound: m.next, UpperBound: []byte{spaceUser + 1}})
	if err == nil {
		err = e.finish(it, s.fill(it, e.gc.visits, min(migrationStepBytes, int(e.o.MemTableBytes/16))))
	}
	if err == nil {
		err = s.b.Set(keyMigration, encodeMigration(s.next, s.passed), nil)
	}
	if err != nil {
		return 0, fmt.Errorf("engine: migrate: %w", err)
	}
	e.installs.mu.Lock()
	defer e.installs.mu.Unlock()
	if s.rewritten > 0 && run.abandonLocked([]mvcc.GCRange{{Span: s.span}}) {
		return 0, ErrBusy
	}
	if err := e.commitReplacing(s.b, totals{}, 0); err != nil {
		return 0, err
	}
	m.set(s.next, s.passed)
	e.Reclaimer.removed.Add(s.rewritten)
	return s.rewritten, nil
}

const migrationStepBytes = 1 << 20

// migrationStep is one batch of the migration.
type migrationStep struct {
	b                 *pebble.Batch
	next              []byte    // nil at the end of the versions
	span              mvcc.Span // of the rewritten records
	passed, rewritten int64
}

func (s *migrationStep) fill(it *pebble.Iterator, recordsMax, bytesMax int) (err error) {
	var v mvcc.Version
	var key, scratch []byte
	for n, ok := 0, it.First(); ok; n, ok = n+1, it.Next() {
		enc := it.Key()
		if n == recordsMax || s.b.Len() >= bytesMax {
			s.next = bytes.Clone(enc)
			return nil
		}
		if v.Key, _, scratch, err = decodeVersionKey(enc, scratch); err != nil {
			return err
		}
		prefix := enc[:splitKey(enc)]
		if hasMetadata(enc[len(prefix):]) {
			valueBytes, err := readHead(it, &v)
			if err != nil {
				return err
			}
			s.passed += v.LogicalSize() + int64(valueBytes)
			continue
		}
		if err := readVersion(it, &v); err != nil {
			return err
		}
		key = appendMetadata(append(key[:0], prefix...), &v)
		if err := errors.Join(s.b.Set(key, v.Value, nil), s.b.Delete(enc, nil)); err != nil {
			return err
		}
		if s.rewritten == 0 {
			s.span.Start = bytes.Clone(v.Key)
		}
		s.span.End = append(append(s.span.End[:0], v.Key...), 0)
		s.passed += v.LogicalSize()
		s.rewritten += v.LogicalSize()
	}
	return nil
}
