package engine

import (
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// DurablePositionsOf returns the positions that some groups, preferably in ascending order, would have after a crash
// now. Everything at or below them is in tables that are synced and named by the manifest, so the logs may be cut
// there (D6).
func (e *Engine) DurablePositionsOf(groups []uint64) (map[uint64][]byte, error) {
	it, err := e.db.NewIter(&pebble.IterOptions{OnlyReadGuaranteedDurable: true})
	if err != nil {
		return nil, fmt.Errorf("engine: positions: %w", err)
	}
	found := make(map[uint64][]byte, len(groups))
	for _, g := range groups {
		if it.SeekPrefixGE(appendPositionKey(nil, g)) {
			found[g], err = positionValue(it)
		}
		if err != nil || it.Error() != nil {
			break
		}
	}
	if err = e.finish(it, err); err != nil {
		return nil, fmt.Errorf("engine: positions: %w", err)
	}
	return found, nil
}

// Position returns the visible position of a group.
func (r reader) Position(group uint64) ([]byte, bool, error) { return r.position(group, false) }

// DurablePosition returns the position of a group that a crash now would come back to.
func (e *Engine) DurablePosition(group uint64) ([]byte, bool, error) {
	return e.position(group, true)
}

// Positions returns the visible position of every group. After Open it tells which replicas the store holds.
func (r reader) Positions() (all map[uint64][]byte, err error) {
	it, err := r.src.newIter(&pebble.IterOptions{LowerBound: []byte{spacePosition}, UpperBound: []byte{spacePosition + 1}})
	if err != nil {
		return nil, fmt.Errorf("engine: positions: %w", err)
	}
	all = make(map[uint64][]byte)
	for ok := it.First(); ok && err == nil; ok = it.NextPrefix() { // Next would visit every unflushed position
		var group uint64
		var p []byte
		if group, err = decodePositionKey(it.Key()); err == nil {
			p, err = positionValue(it)
			all[group] = p
		}
	}
	if err = r.finish(it, err); err != nil {
		return nil, fmt.Errorf("engine: positions: %w", err)
	}
	return all, nil
}

func (r reader) position(group uint64, durable bool) (p []byte, ok bool, err error) {
	it, err := r.src.newIter(&pebble.IterOptions{OnlyReadGuaranteedDurable: durable})
	if err == nil {
		if ok = it.SeekPrefixGE(appendPositionKey(nil, group)); ok {
			p, err = positionValue(it)
		}
		err = r.finish(it, err)
	}
	if err != nil {
		return nil, false, fmt.Errorf("engine: position of group %d: %w", group, err)
	}
	return p, ok, nil
}

// positionValue copies the position that the iterator is on.
func positionValue(it *pebble.Iterator) ([]byte, error) {
	enc, err := it.ValueAndErr()
	if err != nil {
		return nil, err
	}
	p, err := decodePlain(enc)
	return append([]byte{}, p...), err
}

// raise lifts a maximum.
func raise(a *atomic.Int64, x int64) {
	for {
		old := a.Load()
		if old >= x || a.CompareAndSwap(old, x) {
			return
		}
	}
}
