package engine

import "braid/mvcc"

// Sizes calls fn with each version of span, by key and newest first, until it returns false. v has no value, and size
// is its LogicalSize. A from other than zero resumes an earlier call at that revision of the key span.Start.
// With newestOnly, it skips the older versions of each key.
func (r reader) Sizes(span mvcc.Span, from mvcc.Revision, newestOnly bool, fn func(v *mvcc.Version, size int64, live bool) bool) error {
	b := getBuf()
	defer b.release()
	it, err := r.spanIter(b, span)
	if err != nil {
		return err
	}
	if b.prefix = b.prefix[:0]; from == 0 {
		it.First()
	} else {
		b.prefix, b.seek = appendPrefix(b.prefix, span.Start), appendSeekKey(b.seek[:0], span.Start, from)
		it.SeekGE(b.seek)
	}
	var v mvcc.Version
	next := it.Next
	if newestOnly {
		next = it.NextPrefix
	}
	for ; it.Valid(); next() {
		enc, previous, valueBytes := it.Key(), v.Mod, 0
		if valueBytes, err = readHead(it, &v); err == nil {
			v.Key, _, b.unescaped, err = decodeVersionKey(enc, b.unescaped)
		}
		newest := !hasPrefix(enc, b.prefix)
		if newest {
			b.prefix = append(b.prefix[:0], enc[:splitKey(enc)]...)
		}
		shadowed := !newest && v.Mod == previous // only some replicas have such records
		if err != nil || !shadowed && !fn(&v, v.LogicalSize()+int64(valueBytes), newest && !v.Tombstone()) {
			break
		}
	}
	return r.finish(it, err)
}
