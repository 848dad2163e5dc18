package repository

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"
)

// uploadsKept is how long an unfinished upload may stay. One that is still running then fails, and is repeated.
const uploadsKept = 6 * time.Hour

var objectName = regexp.MustCompile(`^(?:log/[\d-]+/(\d{12}-\d{12})|full/(\d{12}-\d{12})/.+)$`)

// Sweep deletes the objects that no checkpoint names or will name (J4). It returns ErrDamaged if one that is needed is
// missing.
func (w *Writer) Sweep(ctx context.Context, now time.Time) error {
	return w.sweep(ctx, now.Add(-uploadsKept))
}

func (w *Writer) sweep(ctx context.Context, uploadsBefore time.Time) error {
	w.sweeping.Lock()
	defer w.sweeping.Unlock()
	err := w.sweepObjects(ctx)
	if err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}
	if uploadsErr := w.store.Sweep(ctx, "", uploadsBefore); err == nil && uploadsErr != nil {
		return fmt.Errorf("failed to discard unfinished uploads in %s: %w", w.store, uploadsErr)
	}
	return err
}

func (w *Writer) sweepObjects(ctx context.Context) error {
	w.mu.Lock()
	c, settled, pending, released := w.catalog, w.settled, maps.Clone(w.pending), w.released
	w.mu.Unlock()
	// Without all indexes, nothing is known to be garbage.
	unseen, err := w.needed(ctx, c)
	if err != nil {
		return err
	}
	var garbage []string
	for _, dir := range []string{logDir, fullDir} {
		for o, err := range w.store.List(ctx, dir, "") {
			if err != nil {
				return fmt.Errorf("failed to list %s: %w", w.store, err)
			}
			match := objectName.FindStringSubmatch(o.Name)
			if match == nil {
				continue
			}
			id := ID(match[1] + match[2])
			if _, needed := unseen[id]; needed && !released[id] {
				unseen[id]--
			} else if released[id] || id < settled && !pending[id] {
				garbage = append(garbage, o.Name)
			}
		}
	}
	if err := w.deleteAll(ctx, w.store, garbage); err != nil {
		return err
	}
	if maps.DeleteFunc(unseen, func(id ID, objects int) bool { return objects <= 0 || released[id] }); len(unseen) > 0 {
		return w.checkGone(ctx, unseen)
	}
	return nil
}

// checkGone returns an error for a missing object, unless a merge has replaced it meanwhile.
func (w *Writer) checkGone(ctx context.Context, missing map[ID]int) error {
	needed, err := w.needed(ctx, w.Catalog())
	if err != nil {
		return err
	}
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(missing))) {
		if needed[id] > 1 {
			return damaged(w.store, fullDir+string(id), "lacks a file")
		} else if needed[id] == 1 {
			return damaged(w.store, partName(id), "is missing")
		}
	}
	return nil
}

// needed returns the number of objects of each part and full backup.
func (w *Writer) needed(ctx context.Context, c *Catalog) (map[ID]int, error) {
	objects := map[ID]int{}
	return objects, w.walk(ctx, c, func(id ID, n int, _ bool) { objects[id] = n })
}

// walk visits the full backups, parts and indexes that a checkpoint names.
func (w *Writer) walk(ctx context.Context, c *Catalog, visit func(id ID, objects int, index bool)) error {
	var parts []Part
	for _, l := range c.Logs {
		for _, f := range l.Fulls {
			visit(f.ID, f.Objects, false)
		}
		parts = append(parts, l.Parts...)
	}
	for len(parts) > 0 {
		p := parts[len(parts)-1]
		parts = parts[:len(parts)-1]
		if visit(p.ID, 1, p.Index); p.Index {
			children, err := readIndex(ctx, w.store, p)
			if err != nil {
				return err
			}
			parts = append(parts, children...)
		}
	}
	return nil
}
