package repository

import (
	"context"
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
// missing. Calls must not overlap.
func (w *Writer) Sweep(ctx context.Context, now time.Time) error {
	w.mu.Lock()
	c, settled, pending := w.catalog, w.settled, maps.Clone(w.pending)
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
			if _, needed := unseen[id]; needed {
				unseen[id]--
			} else if id < settled && !pending[id] {
				garbage = append(garbage, o.Name)
			}
		}
	}
	if err := deleteAll(ctx, w.store, garbage); err != nil {
		return err
	}
	if maps.DeleteFunc(unseen, func(_ ID, objects int) bool { return objects <= 0 }); len(unseen) > 0 {
		if err := w.checkGone(ctx, unseen); err != nil {
			return err
		}
	}
	if err := w.store.Sweep(ctx, "", now.Add(-uploadsKept)); err != nil {
		return fmt.Errorf("failed to discard unfinished uploads in %s: %w", w.store, err)
	}
	return nil
}

// checkGone returns an error for a missing object, unless a merge has replaced it meanwhile.
func (w *Writer) checkGone(ctx context.Context, missing map[ID]int) error {
	c, err := Load(ctx, w.store)
	if err != nil {
		return err
	}
	needed, err := w.needed(ctx, c)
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
	var parts []Part
	for _, l := range c.Logs {
		for _, f := range l.Fulls {
			objects[f.ID] = f.Objects
		}
		parts = append(parts, l.Parts...)
	}
	for len(parts) > 0 {
		p := parts[len(parts)-1]
		parts, objects[p.ID] = parts[:len(parts)-1], 1
		if p.Index {
			children, err := readIndex(ctx, w.store, p)
			if err != nil {
				return nil, err
			}
			parts = append(parts, children...)
		}
	}
	return objects, nil
}
