package engine

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"braid/internal/background"
)

// flushes lets callers of Flush share one. Each flush adds a sublevel to L0, however little it holds.
type flushes struct {
	running  sync.Mutex
	started  atomic.Uint64
	finished uint64       // guarded by running
	written  atomic.Int64 // bytes committed since the last one started
}

// Flush makes everything visible durable. It returns early when the engine has failed.
func (e *Engine) Flush() error {
	defer e.await(&e.backlog.flushes.urgent)()
	return e.flush()
}

// PrepareFlush lets the background budget pace what a Flush would otherwise do at full speed.
func (e *Engine) PrepareFlush() error {
	_, err := e.flushIfLarge()
	return err
}

// awaitsCompaction reports whether a move should wait for the compaction of a deep LSM level 0. The budget holds that
// back, and a few more flushes would make it urgent. A repair's duration matters more.
func (e *Engine) awaitsCompaction() bool {
	return e.backlog.sublevels.Load() >= l0SublevelsBacklog && e.backlog.compactionUrgency() != background.Urgent &&
		e.o.Budget.HeldBack() != "" && e.o.Budget.Urgency() < background.Repair
}

// flushIfLarge flushes a large memtable within the background budget.
func (e *Engine) flushIfLarge() (flushed bool, _ error) {
	for e.awaitsCompaction() {
		if err := e.Reclaimer.pause(context.Background()); err != nil {
			return false, err
		}
	}
	if e.flushes.written.Load() <= e.o.MemTableBytes/64 {
		return false, nil
	}
	defer e.await(&e.backlog.flushes.planned)()
	return true, e.flush()
}

// BeginFlush starts a flush that nobody waits for, and that may therefore be paced.
func (e *Engine) BeginFlush() error {
	if err := e.avoidStall(); err != nil {
		return fmt.Errorf("engine: flush after a fatal error: %w", err)
	}
	if _, err := e.db.AsyncFlush(); err != nil {
		return fmt.Errorf("engine: flush: %w", err)
	}
	e.notify.kick() // one more memtable waits
	return nil
}

func (e *Engine) flush() error {
	f := &e.flushes
	earlier := f.started.Load() // these may have missed the caller's writes
	f.running.Lock()
	defer f.running.Unlock()
	if f.finished > earlier {
		return nil
	}
	if err := e.avoidStall(); err != nil {
		return fmt.Errorf("engine: flush after a fatal error: %w", err)
	}
	number := f.started.Add(1)
	f.written.Store(0)
	done, err := e.db.AsyncFlush()
	if err != nil {
		return fmt.Errorf("engine: flush: %w", err)
	}
	select {
	case <-done:
		f.finished = number
		return nil
	case <-e.fatal:
		// Pebble repeats a failed flush for ever.
		return fmt.Errorf("engine: flush after a fatal error: %w", e.fatalErr)
	}
}

// avoidStall returns the engine's fatal error, if any. Pebble's write stall never ends after one, and flush requests
// enter it too.
func (e *Engine) avoidStall() error {
	if e.o.ReturnFailures {
		return e.awaitRoom()
	}
	select {
	case <-e.fatal:
		return e.fatalErr
	default:
		return nil
	}
}

// prepareIngest keeps the next ingest from becoming durable ahead of earlier batches (D3). Every ingest changes the
// totals, so after a write to them Pebble queues it behind the memtable, and one flush covers both. A large memtable
// is flushed beforehand all the same: Pebble blocks writers if several ingests wait behind it.
func (e *Engine) prepareIngest() error {
	flushed, err := e.flushIfLarge()
	if flushed || err != nil {
		return err
	}
	if err := e.avoidStall(); err != nil {
		return err
	}
	return e.db.Merge(keyTotals, appendSum(nil, totals{}), pebble.NoSync)
}
