package repository

import (
	"context"
	"errors"
	"fmt"
	"time"

	"braid/cmd/internal/backup/objstore"
)

// fullSweepEvery spaces the sweeps of a writer that waits for room.
const fullSweepEvery = time.Minute

// withRoom repeats a step, which starts from the last checkpoint, while the store is full.
func (w *Writer) withRoom(ctx context.Context, step func() error) error {
	for {
		err := step()
		if !objstore.IsFull(err) {
			return err
		}
		switch committed, roomErr := w.makeRoom(ctx); {
		case committed:
			continue
		case roomErr != nil && !objstore.IsFull(roomErr):
			return roomErr
		case w.o.Retry == nil:
			return explainFull(err)
		}
		if err := w.o.Retry(ctx, explainFull(err)); err != nil {
			return err
		}
	}
}

func explainFull(err error) error {
	return fmt.Errorf("the destination is full, and the retention frees no more; add space or shorten the retention: %w", err)
}

// makeRoom applies the retention to a full store. If there is no room even for that checkpoint, it frees some first,
// beginning with what matters least (J11).
func (w *Writer) makeRoom(ctx context.Context) (committed bool, err error) {
	w.sweepFull(ctx)
	next, expired, err := w.expire(ctx, w.o.Now())
	if err != nil || !expired && w.claimed {
		return false, err
	}
	err = w.commit(ctx, next)
	if objstore.IsFull(err) {
		w.dropCopy(ctx)
		err = w.commit(ctx, next)
	}
	if objstore.IsFull(err) && expired {
		w.report(w.release(ctx, next))
		w.sweepFull(ctx)
		err = w.commit(ctx, next)
	}
	if err == nil {
		w.swept = time.Time{}
		w.sweepFull(ctx)
	}
	return err == nil, err
}

// sweepFull also discards the uploads of earlier runs, at any age. It leaves reports of damage to Sweep.
func (w *Writer) sweepFull(ctx context.Context) {
	if time.Since(w.swept) < fullSweepEvery {
		return
	}
	if err := w.sweep(ctx, w.started); !errors.Is(err, ErrDamaged) {
		w.report(err)
	}
	w.swept = time.Now()
}

// dropCopy deletes the second copy of the last checkpoint, if the first is intact.
func (w *Writer) dropCopy(ctx context.Context) {
	last := w.Catalog().Sequence
	if _, err := readCheckpoint(ctx, w.store, last, copies[0]); err == nil {
		w.delete(ctx, []string{checkpointName(last, copies[1])})
	}
}

// release lets sweeps delete what the last checkpoint names and next does not. Indexes stay, because that checkpoint
// reaches the kept parts through them.
func (w *Writer) release(ctx context.Context, next *Catalog) error {
	kept, err := w.needed(ctx, next)
	if err != nil {
		return err
	}
	released := map[ID]bool{}
	err = w.walk(ctx, w.Catalog(), func(id ID, _ int, index bool) {
		if _, needed := kept[id]; !needed && !index {
			if released[id] = true; !w.released[id] {
				w.swept = time.Time{}
			}
		}
	})
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.released = released
	}
	return err
}
