package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/watchsvc"
)

const (
	// readPatience bounds the retries of a read. The stream then ends and its client resumes.
	readPatience = 5 * time.Second
	// readTimeout bounds the wait for one store before the next is tried.
	readTimeout = time.Second
	// readRetry is the pause after no store could answer.
	readRetry = 20 * time.Millisecond
)

var (
	// errUnavailable means that no replica can serve a read at present.
	errUnavailable = regionpb.ErrorOf(regionpb.NotComplete)
	errCompacted   = regionpb.ErrorOf(regionpb.Compacted)
	errMoved       = errors.New("watch: a local replica gave up keys during the read")
)

// route says where to read a span: in the local replica, or else in a region on other stores.
type route struct {
	span   mvcc.Span
	local  *replica
	region *pdpb.Descriptor // nil while there is no directory
	first  raftid.StoreID   // to try
	last   mvcc.Revision    // the read finds no event above it
}

// retry repeats a read, which must find its routes anew, while replicas move or are unavailable.
// The read passes its argument to lostKeys.
func (h *History) retry(ctx context.Context, read func(losses uint64) error) error {
	deadline := h.cfg.Clock.Now() + h.timeouts.scaled(readPatience)
	for {
		switch err := read(h.table.lossCount()); {
		case errors.Is(err, errMoved):
			if err := ctx.Err(); err != nil {
				return err
			}
		case errors.Is(err, errUnavailable) && h.cfg.Clock.Now() < deadline && !watchsvc.IsBrief(ctx):
			if err := h.cfg.Clock.Sleep(ctx, readRetry); err != nil {
				return err
			}
		default:
			return err
		}
	}
}

// tryPeers calls read with each live peer of a remote route until one serves it. Peers whose last call timed out
// come last. A brief read skips them, and ends at its first timeout.
func (h *History) tryPeers(ctx context.Context, rt *route, read func(raftid.StoreID) error) error {
	var stores, silent []raftid.StoreID
	for store := h.cfg.pick(rt.region, rt.first, 0); store != 0 && !slices.Contains(stores, store) && !slices.Contains(silent, store); store = h.cfg.pick(rt.region, store, 1) {
		if h.timeouts.isSilent(store) {
			silent = append(silent, store)
		} else {
			stores = append(stores, store)
		}
	}
	brief := watchsvc.IsBrief(ctx)
	if !brief {
		stores = append(stores, silent...)
	}
	err := errors.New("no replica is reachable")
	for _, store := range stores {
		if err = read(store); err == nil || errors.Is(err, errCompacted) {
			rt.first = store
			return err
		}
		if brief && h.timeouts.isSilent(store) {
			break
		}
	}
	return unavailable(rt.span, err)
}

// unavailable does not wrap its cause: one store's timeout must not pass for the client's own deadline.
func unavailable(span mvcc.Span, cause error) error {
	return fmt.Errorf("%w: failed to read the history of %v: %v", errUnavailable, span, cause)
}

// fetchPage requests a page, which covers at least one position.
func (h *History) fetchPage(ctx context.Context, store raftid.StoreID, q *pageRequest) (*page, error) {
	data, err := h.callStore(ctx, store, rpcid.WatchHistory, q.append(nil))
	if err != nil {
		return nil, err
	}
	p, err := decodePage(data, q.from-1)
	if err != nil {
		return nil, err
	}
	h.table.raiseFloor(q.span, p.floor)
	switch {
	case p.status == statusCompacted:
		return nil, errCompacted
	case p.status != statusOK || !q.start().Before(p.next()):
		return nil, notHeld(store, q.from)
	}
	return p, nil
}

func notHeld(store raftid.StoreID, rev mvcc.Revision) error {
	return fmt.Errorf("store %s does not hold the keys at revision %d", store, rev)
}
