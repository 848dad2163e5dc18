package engine

import (
	"errors"
	"fmt"
	"slices"

	"braid/mvcc"
)

// Drop atomically removes a span's versions, index entries and records and the positions of some groups, and returns
// when that is durable (X2). If there is nothing to remove it writes nothing and returns false. Nothing may write
// to the span meanwhile. Files that also hold other spans keep their size until Reclaim.
func (e *Engine) Drop(span mvcc.Span, groups ...uint64) (dropped bool, err error) {
	found, err := e.holds(span, groups)
	if err != nil {
		return false, fmt.Errorf("engine: drop %v: %w", span, err)
	}
	if !found {
		return false, nil
	}
	return true, e.drop(span, slices.Compact(slices.Sorted(slices.Values(groups))))
}

// drop imports an empty stream. groups are in ascending order.
func (e *Engine) drop(span mvcc.Span, groups []uint64) (err error) {
	i, err := e.NewImport(0, span)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, i.Close()) }()
	i.ownerless, i.dropGroups = true, groups
	s, err := newStreamWriter(i, span)
	if err != nil {
		return err
	}
	if err := s.close(); err != nil {
		return err
	}
	return i.Install(nil)
}

// holds reports whether span has a version or a record, or one of groups has a position.
func (e *Engine) holds(span mvcc.Span, groups []uint64) (found bool, err error) {
	for _, g := range groups {
		if _, ok, err := e.Position(g); ok || err != nil {
			return ok, err
		}
	}
	first := func(_, _ []byte) (bool, error) {
		found = true
		return false, nil
	}
	for _, kind := range mvcc.RecordKinds {
		if err := e.eachRecord(kind, span, first); found || err != nil {
			return found, err
		}
	}
	key, err := e.edgeKey(span, false)
	return key != nil, err
}
