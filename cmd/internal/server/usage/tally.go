package usage

import (
	"bytes"
	"cmp"
	"slices"

	"braid/cmd/internal/server/usage/usagepb"
)

// nameMax bounds what a child's name adds to the prefix, and so the memory of a row.
const nameMax = 1024

// childOf returns the name of a key's child, which is the key itself if it has too few slashes. The keys of a child
// are adjacent.
func childOf(q *usagepb.Request, key []byte) (name []byte, single bool) {
	end, limit := len(q.Prefix), len(q.Prefix)+nameMax
	key = key[:min(len(key), limit)]
	for range q.Depth {
		from := max(end, min(1, len(key))) // a leading slash ends no segment
		i := bytes.IndexByte(key[from:], '/')
		if i < 0 {
			return key, len(key) < limit
		}
		end = from + i + 1
	}
	return key[:end], false
}

func add(to, r *usagepb.Row) *usagepb.Row {
	to.Keys, to.LiveBytes, to.HistoryBytes = to.Keys+r.Keys, to.LiveBytes+r.LiveBytes, to.HistoryBytes+r.HistoryBytes
	to.Reads, to.Writes, to.WaitSeconds = to.Reads+r.Reads, to.Writes+r.Writes, to.WaitSeconds+r.WaitSeconds
	to.Units += r.Units
	return to
}

func clone(r *usagepb.Row) *usagepb.Row { return add(&usagepb.Row{Prefix: bytes.Clone(r.Prefix)}, r) }

// compare ranks two children by the sizes that a scan finds. Rates are not among those, so Request.Busy stands for them.
func compare(q *usagepb.Request, a, b *usagepb.Row) int {
	return cmp.Or(cmp.Compare(score(q, b), score(q, a)),
		cmp.Compare(b.LiveBytes+b.HistoryBytes, a.LiveBytes+a.HistoryBytes), bytes.Compare(a.Prefix, b.Prefix))
}

func score(q *usagepb.Request, r *usagepb.Row) int64 {
	switch q.Order {
	case usagepb.Order_KEYS:
		return r.Keys
	case usagepb.Order_HISTORY:
		return r.HistoryBytes
	case usagepb.Order_REQUESTS:
		if _, busy := slices.BinarySearchFunc(q.Busy, r.Prefix, bytes.Compare); busy {
			return 1
		}
	}
	return 0
}

// rank adds complete children to a report, which keeps copies of the first in the order and sums the others.
func rank(report *usagepb.Report, q *usagepb.Request, rows ...*usagepb.Row) {
	for _, r := range rows {
		list, top := report.Children, int(q.Top)
		if len(list) < top || top > 0 && compare(q, r, list[top-1]) < 0 {
			i, _ := slices.BinarySearchFunc(list, r, func(a, b *usagepb.Row) int { return compare(q, a, b) })
			if report.Children = slices.Insert(list, i, clone(r)); len(list) < top {
				continue
			}
			report.Children, r = report.Children[:top], report.Children[top]
		}
		add(report.Rest, r)
		report.RestChildren++
	}
}

// extend continues a span in key order. Its edges are its first and last child, which neighboring spans may continue,
// so only the children between them are ranked.
func extend(edges []*usagepb.Row, report *usagepb.Report, q *usagepb.Request, rows ...*usagepb.Row) []*usagepb.Row {
	for _, r := range rows {
		if n := len(edges); n > 0 && bytes.Equal(edges[n-1].Prefix, r.Prefix) {
			add(edges[n-1], r)
		} else if n < 2 {
			edges = append(edges, clone(r))
		} else {
			last := edges[1] // reused, because every key may be a child
			rank(report, q, last)
			last.Prefix, last.Keys, last.LiveBytes, last.HistoryBytes = append(last.Prefix[:0], r.Prefix...), r.Keys, r.LiveBytes, r.HistoryBytes
		}
	}
	return edges
}
