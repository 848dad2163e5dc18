package engine

import (
	"bytes"
	"encoding/binary"

	"braid/mvcc"
)

// middleTries bounds the search for a middle: a try halves the eight bytes in which two keys begin to differ.
const middleTries = 128

// Middle returns a key that divides a span into two parts of about the same size on the disk; nil when it has too
// few keys there. It is as short as possible, because every node holds every boundary, and keys can be very long.
func (e *Engine) Middle(span mvcc.Span) ([]byte, error) {
	key, err := middleKey(e, span)
	if err != nil || key == nil {
		return nil, err
	}
	previous, err := e.edgeKey(mvcc.Span{Start: span.Start, End: key}, true)
	if err != nil {
		return nil, err
	}
	if previous == nil {
		previous = span.Start
	}
	return shortestAbove(previous, key), nil
}

// shortestAbove returns the shortest prefix of key that is above low. key must be above low.
func shortestAbove(low, key []byte) []byte {
	n := 0
	for n < len(low) && low[n] == key[n] {
		n++
	}
	return bytes.Clone(key[:n+1])
}

// middleKey is Middle among the keys that exist.
func middleKey(e *Engine, span mvcc.Span) ([]byte, error) {
	whole, err := e.SpanBytes(span)
	if err != nil {
		return nil, err
	}
	var best []byte
	off := whole/2 - whole/8 // worse than this is no middle
	// Both are keys that exist, so that what all keys begin with costs nothing.
	low, err := e.edgeKey(span, false)
	if err != nil || low == nil {
		return nil, err
	}
	high, err := e.edgeKey(span, true)
	if err != nil {
		return nil, err
	}
	for range middleTries {
		mid := between(low, high)
		if mid == nil {
			break
		}
		key, err := e.edgeKey(mvcc.Span{Start: mid, End: high}, false)
		if err != nil {
			return nil, err
		}
		if key == nil { // high itself is the first one from mid on
			key = high
		}
		left, err := e.SpanBytes(mvcc.Span{Start: span.Start, End: key})
		if err != nil {
			return nil, err
		}
		d := max(left, whole/2) - min(left, whole/2)
		if d < off && !bytes.Equal(key, span.Start) {
			best, off = key, d
		}
		if d <= whole/32 {
			break
		}
		if left <= whole/2 {
			low = key
		} else if high, err = e.edgeKey(mvcc.Span{Start: low, End: mid}, true); err != nil {
			return nil, err
		}
		if bytes.Equal(low, high) {
			break
		}
	}
	return best, nil
}

// edgeKey returns the first or the last key of a span that has a version, nil when there is none.
func (e *Engine) edgeKey(span mvcc.Span, last bool) (key []byte, err error) {
	b := getBuf()
	defer b.release()
	it, err := e.spanIter(b, span)
	if err != nil {
		return nil, err
	}
	found := false
	if last {
		found = it.Last()
	} else {
		found = it.First()
	}
	if found {
		if key, _, b.unescaped, err = decodeVersionKey(it.Key(), b.unescaped); err == nil {
			key = bytes.Clone(key)
		}
	}
	if cerr := it.Close(); err == nil {
		err = cerr
	}
	return key, err
}

// between returns a key about halfway between two, a nil one being above all; nil when there is none to be found.
func between(low, high []byte) []byte {
	n := 0
	for high != nil && n < len(low) && n < len(high) && low[n] == high[n] {
		n++
	}
	eight := func(k []byte) uint64 {
		var room [8]byte
		copy(room[:], k[min(n, len(k)):])
		return binary.BigEndian.Uint64(room[:])
	}
	x, y := eight(low), ^uint64(0)
	if high != nil {
		y = eight(high)
	}
	if y-x > 1 {
		return binary.BigEndian.AppendUint64(bytes.Clone(low[:n]), x+(y-x)/2)
	}
	if len(low) < n+8 {
		return nil
	}
	// They differ in the last of these bytes: what is between them begins as the lower one does.
	rest := between(low[n+8:], nil)
	if rest == nil {
		return nil
	}
	return append(bytes.Clone(low[:n+8]), rest...)
}
