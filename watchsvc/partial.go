package watchsvc

import (
	"bytes"
	"context"
	"fmt"

	"braid/mvcc"
)

// Deletions returns the keys that a revision deleted, unless they exceed bytesMax. A copy of the keys at that revision
// needs them to serve a watch from it (W6). The caller keeps the revision from being collected.
func (h *Hub) Deletions(ctx context.Context, rev mvcc.Revision, bytesMax int) (keys [][]byte, err error) {
	size := 0
	err = h.o.History.Events(ctx, rev, rev, []mvcc.Span{{}}, func(v *mvcc.Version) error {
		if !v.Tombstone() {
			return nil
		}
		if size += len(v.Key) + 24; size > bytesMax {
			return fmt.Errorf("revision %d deleted more than %d keys", rev, len(keys))
		}
		keys = append(keys, bytes.Clone(v.Key))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return keys, nil
}

// WatchCompacted is Watch for a request whose first revision the caller knows to be incomplete. The watcher is created,
// and canceled as compacted.
func (s *Stream) WatchCompacted(ctx context.Context, req Request) error {
	return s.create(ctx, &req, func(w *watcher, current mvcc.Revision) {
		floor := max(req.Start+1, s.hub.floorLocked(w.group.sources))
		s.end(w)
		s.dropped.Store(true)
		s.control(Response{ID: w.id, Revision: current, Created: true, Tag: req.Tag})
		s.control(Response{ID: w.id, Canceled: true, Compacted: floor, Tag: req.Tag})
	})
}
