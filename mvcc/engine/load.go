package engine

import (
	"context"
	"errors"
	"fmt"

	"braid/mvcc"
)

// loadReportRecords is how many index records Finish writes between two reports: a few milliseconds of work.
const loadReportRecords = 1 << 14

// Load fills an engine without versions from a source in key order, such as a backup. The records of the revision index
// then come in random order. Ordinary batches would look up each one (R1), and LSM compactions would rewrite each
// several times, so a key would cost more the larger the store is. A Load sorts them on disk, and writes them once.
//
// The engine lacks its index until Finish returns, and must be deleted after an error or a crash. A Load belongs to one
// goroutine.
type Load struct {
	e       *Engine
	dir     string
	index   slotSorter
	records int64
	maxMod  int64
}

// NewLoad begins a Load, which the caller must close.
func (e *Engine) NewLoad() (*Load, error) {
	if e.maxMod.Load() != 0 {
		return nil, errors.New("engine: load into a store that has versions")
	}
	dir, err := e.newStagingDir(0)
	if err != nil {
		return nil, err
	}
	return &Load{e: e, dir: dir, index: e.newSlotSorter(dir, "run", slotSortBytes)}, nil
}

// NewBatch returns a batch that leaves its index records to the Load. It must be committed before Finish.
func (l *Load) NewBatch() mvcc.Batch { return loadBatch{l.e.newBatch(), l} }

type loadBatch struct {
	*batch
	load *Load
}

// Put implements mvcc.Batch.
func (b loadBatch) Put(v *mvcc.Version) error {
	if err := b.putUnindexed(v); err != nil {
		return err
	}
	b.load.records++
	b.load.maxMod = max(b.load.maxMod, int64(v.Mod))
	return b.load.index.addIndex(v)
}

// Finish writes the revision index, and reports how many of its records are done.
func (l *Load) Finish(ctx context.Context, progress func(done, total int64)) error {
	index := l.e.newTables(l.dir, "index")
	if limit := l.e.o.TableBytesMax; limit > 0 {
		index.max = min(index.max, limit)
	}
	err := errors.Join(l.writeIndex(ctx, &index, progress), index.closeTable())
	if err == nil && len(index.paths) > 0 {
		l.e.foreignSlots(l.maxMod)
		err = l.e.db.Ingest(ctx, index.paths)
	}
	if err != nil {
		return fmt.Errorf("engine: write the revision index: %w", err)
	}
	return nil
}

func (l *Load) writeIndex(ctx context.Context, index *tables, progress func(done, total int64)) (err error) {
	sorted, err := l.index.iterate()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, sorted.close()) }()
	for done := int64(0); ; done++ {
		if done%loadReportRecords == 0 {
			progress(done, l.records)
			if err := ctx.Err(); err != nil {
				return err
			}
		}
		p, ok, err := sorted.next()
		switch {
		case err != nil:
			return err
		case !ok && done != l.records: // merging the runs keeps one record of each slot; within a run, the table refuses a second
			return fmt.Errorf("%w: %d versions have %d slots", mvcc.ErrSlotTaken, l.records, done)
		case !ok:
			return nil
		}
		if err := index.set(p.key, p.value); err != nil {
			return err
		}
	}
}

// Close removes the Load's temporary files.
func (l *Load) Close() error {
	return l.e.o.FS.RemoveAll(l.dir)
}
