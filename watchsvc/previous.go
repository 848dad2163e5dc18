package watchsvc

import (
	"bytes"
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
)

// Lookup is a read of one key at a revision.
type Lookup struct {
	Key []byte
	At  mvcc.Revision

	// The result.
	Version mvcc.Version
	Found   bool

	read bool // by a prefetch
	held bool // for a watcher that outlasts a compaction (W5)
}

func (l *Lookup) size() int { return len(l.Key) + len(l.Version.Value) + eventOverheadBytes }

// lookupOf returns the read of an event's previous value, or false if the event creates its key.
func lookupOf(e *mvccpb.Event) (Lookup, bool) {
	return Lookup{Key: e.Kv.Key, At: mvcc.Revision(e.Kv.ModRevision - 1)}, e.Type != mvccpb.Event_PUT || e.Kv.CreateRevision != e.Kv.ModRevision
}

// TakeLookup returns what Hub.Lookup needs for the previous value of Events[i], or false if the event creates its key.
// A prefetched result moves into it. The caller may have replaced Events, as by a part of them.
func (r *Response) TakeLookup(i int) (Lookup, bool) {
	l, ok := lookupOf(r.Events[i])
	if ok && i < len(r.prefetched) {
		if p := &r.prefetched[i]; p.read && p.At == l.At && bytes.Equal(p.Key, l.Key) {
			l, *p = *p, Lookup{}
		}
	}
	l.held = r.held != 0
	return l, ok
}

// Lookup reads many previous values at once. A lookup is not found if its key did not exist or its
// revision is compacted.
func (h *Hub) Lookup(ctx context.Context, lookups []Lookup) error {
	if err := h.getMissing(ctx, lookups); err != nil {
		return err
	}
	for i := range lookups {
		// The floor is checked after the read: it rises before the first removal (C1).
		l := &lookups[i]
		l.Found = l.Found && !l.Version.Tombstone() && h.retains(l.Key, l.At, l.held)
	}
	return nil
}

// getMissing reads the lookups that were not prefetched.
func (h *Hub) getMissing(ctx context.Context, lookups []Lookup) error {
	if !slices.ContainsFunc(lookups, func(l Lookup) bool { return l.read }) {
		return h.o.History.GetAll(ctx, lookups)
	}
	var missing []Lookup
	for _, l := range lookups {
		if !l.read {
			missing = append(missing, l)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	if err := h.o.History.GetAll(ctx, missing); err != nil {
		return err
	}
	for i := range lookups {
		if !lookups[i].read {
			lookups[i], missing = missing[0], missing[1:]
		}
	}
	return nil
}

// retains reports whether a key's state at a revision is certainly not compacted.
func (h *Hub) retains(key []byte, at mvcc.Revision, held bool) bool {
	limit, covered := h.limitOf(mvcc.Key(key), held)
	return covered && at >= limit
}
