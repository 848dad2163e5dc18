package watchsvc

import (
	"context"

	"braid/mvcc"
)

// Lookup is a read of one key at a revision.
type Lookup struct {
	Key []byte
	At  mvcc.Revision

	// The result.
	Version mvcc.Version
	Found   bool
}

// BatchHistory is a History for which many reads together cost less than each alone.
type BatchHistory interface {
	History
	// GetAll fills in what Get would return for each lookup.
	GetAll(ctx context.Context, lookups []Lookup) error
}

// Previous returns what a key held just before a revision, for prev_kv; false when it did not
// exist or the history of then may be gone.
func (h *Hub) Previous(ctx context.Context, key []byte, rev mvcc.Revision) (mvcc.Version, bool, error) {
	l := []Lookup{{Key: key, At: rev - 1}}
	if err := h.Lookup(ctx, l); err != nil || !l[0].Found {
		return mvcc.Version{}, false, err
	}
	return l[0].Version, true, nil
}

// Lookup reads many previous values at once. A lookup is not found if its key did not exist or its
// revision is compacted.
func (h *Hub) Lookup(ctx context.Context, lookups []Lookup) error {
	if err := h.getAll(ctx, lookups); err != nil {
		return err
	}
	for i := range lookups {
		// The floor is checked after the read: it rises before the first removal (C1).
		l := &lookups[i]
		l.Found = l.Found && !l.Version.Tombstone() && h.retains(l.Key, l.At)
	}
	return nil
}

func (h *Hub) getAll(ctx context.Context, lookups []Lookup) (err error) {
	if batch, ok := h.o.History.(BatchHistory); ok {
		return batch.GetAll(ctx, lookups)
	}
	for i := 0; i < len(lookups) && err == nil; i++ {
		l := &lookups[i]
		l.Version, l.Found, err = h.o.History.Get(ctx, l.Key, l.At)
	}
	return err
}

// retains reports whether a key's state at a revision is certainly not compacted.
func (h *Hub) retains(key []byte, at mvcc.Revision) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.win.Lock()
	sources, covered := h.win.m.Cover(mvcc.Key(key))
	h.win.Unlock()
	return covered && at >= h.floorLocked(sources)
}
