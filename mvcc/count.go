package mvcc

// KeyCount is a number of live keys, with the sum of their lengths.
type KeyCount struct{ Keys, KeyBytes int64 }

// Plus returns the sum of two counts.
func (c KeyCount) Plus(o KeyCount) KeyCount {
	return KeyCount{c.Keys + o.Keys, c.KeyBytes + o.KeyBytes}
}

// Minus returns the difference of two counts.
func (c KeyCount) Minus(o KeyCount) KeyCount {
	return KeyCount{c.Keys - o.Keys, c.KeyBytes - o.KeyBytes}
}

// CountingReader is a Reader that can count parts of a span without reading them.
type CountingReader interface {
	Reader
	// StoredCount counts the keys at rev from the start of span until end, which is within span. If they are not known,
	// the caller scans them and asks again from end. All writes to span through rev must have been committed.
	StoredCount(span Span, rev Revision) (n KeyCount, end []byte, known bool)
}
