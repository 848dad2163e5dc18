package regionpb

import (
	"encoding/binary"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// DeleteRange extends a deletion to all live keys from Effect.Key up to End. If Effect.Detach is set, only the keys
// attached to that lease are deleted. Their events are numbered in key order, from the effect's own position (T8).
type DeleteRange struct {
	End   []byte // nil for no upper bound
	Count int64  // keys that matched under the lock; at least 1
}

// BulkDelete returns an effect that deletes the count keys of span, or those with a lease if it is not 0.
func BulkDelete(span mvcc.Span, lease, count int64) Effect {
	return Effect{Key: span.Start, Delete: true, Detach: lease, Range: &DeleteRange{End: span.End, Count: count}}
}

// Bulk reports whether replicas derive the effect's data from their own state. Such an effect needs level 2, occurs
// only in prepares, and never covers a key that an earlier effect of its transaction wrote (T8).
func (f *Effect) Bulk() bool { return f.Range != nil || f.KeepValue }

// Events returns the number of keys that the effect changes.
func (f *Effect) Events() int64 {
	if f.Range != nil {
		return f.Range.Count
	}
	return 1
}

// Bulk reports whether any effect is a bulk effect.
func (p *Prepared) Bulk() bool {
	for i := range p.Effects {
		if p.Effects[i].Bulk() {
			return true
		}
	}
	return false
}

func (e *Entry) bulk() bool {
	return slices.ContainsFunc(e.Prepares, func(p Prepared) bool { return p.Bulk() })
}

func (x *DeleteRange) size() int { return bytesLen(x.End) + uvarintLen(uint64(x.Count)) }

// append needs no flag for a missing bound, because the range is never empty.
func (x *DeleteRange) append(b []byte) []byte {
	return binary.AppendUvarint(pdpb.AppendBytes(b, x.End), uint64(x.Count))
}

func (d *decoder) deleteRange() *DeleteRange {
	x := &DeleteRange{End: d.Bytes(), Count: int64(d.Uvarint())}
	if x.Count <= 0 {
		d.Fail("key count")
	}
	return x
}

// SweepCursor says how much of the next item's bulk effects a replica has written (T9).
type SweepCursor struct {
	Effect uint64 // number of finished bulk effects
	Done   int64  // keys deleted by the current one
	Next   []byte // where it continues, if Done is not 0
}

func (c *SweepCursor) append(b []byte) []byte {
	return pdpb.AppendBytes(binary.AppendUvarint(binary.AppendUvarint(b, c.Effect), uint64(c.Done)), c.Next)
}

func (d *decoder) sweepCursor() *SweepCursor {
	return &SweepCursor{Effect: d.Uvarint(), Done: int64(d.Uvarint()), Next: d.Bytes()}
}
