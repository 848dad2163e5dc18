package engine

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// listSizes reads a span in calls of step versions each.
func listSizes(t *testing.T, e *Engine, span mvcc.Span, step int, newestOnly bool) string {
	var lines []string
	for from, more := mvcc.Revision(0), true; more; {
		left := step
		more = false
		succeeds(t, e.Sizes(span, from, newestOnly, func(v *mvcc.Version, size int64, live bool) bool {
			if left--; left >= 0 {
				lines = append(lines, fmt.Sprintf("%q@%d %d %t", v.Key, v.Mod, size, live))
			} else if span.Start, from, more = bytes.Clone(v.Key), v.Mod, true; live {
				from = 0
			}
			return !more
		}))
	}
	return strings.Join(lines, "\n")
}

func TestSizesResumeAnywhereInBothFormats(t *testing.T) {
	h, e := newHistory(7), openMem(t, vfs.NewMem())
	defer func() { succeeds(t, e.Close()) }()
	var all []mvcc.Version
	for i := range 120 {
		events, position := h.batch(1 + uint64(i%3))
		commit(t, writerOf(e, i < 60), 1+uint64(i%3), events, position)
		all = append(all, events...)
	}
	// The first of two writes in one revision is no version.
	twice := mvcc.Version{Key: []byte{2, 'z'}, Mod: h.rev + 1, Create: h.rev + 1, Version: 1, Value: []byte("shadowed")}
	gone := mvcc.Version{Key: twice.Key, Mod: twice.Mod, Sub: 1}
	commit(t, e, 2, []mvcc.Version{twice, gone}, []byte{1})
	all = append(all, gone)
	slices.Reverse(all)
	slices.SortStableFunc(all, func(a, b mvcc.Version) int { return bytes.Compare(a.Key, b.Key) })

	for _, span := range []mvcc.Span{{}, groupSpan(2), mvcc.Key([]byte{1}), groupSpan(9)} {
		var want, newest []string
		for i, v := range all {
			if first := i == 0 || !bytes.Equal(all[i-1].Key, v.Key); span.Contains(v.Key) {
				line := fmt.Sprintf("%q@%d %d %t", v.Key, v.Mod, v.LogicalSize(), first && !v.Tombstone())
				if want = append(want, line); first {
					newest = append(newest, line)
				}
			}
		}
		for _, step := range []int{1, 7, len(all)} {
			compare(t, listSizes(t, e, span, step, false), strings.Join(want, "\n"))
			compare(t, listSizes(t, e, span, step, true), strings.Join(newest, "\n"))
		}
	}
}
