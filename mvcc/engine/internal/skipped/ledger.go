// Package skipped decides when and where the engine compacts deletions that reads step over.
//
// Reads earn credit with the steps that they waste, and LSM compactions spend it on the bytes that they write. So the
// compactions cost about as much as the waste that preceded them, and nothing where nobody reads.
package skipped

import (
	"bytes"
	"cmp"
	"slices"
	"sync"
)

const (
	// roundSteps take about 50 ms of CPU, which outweighs the early flush that begins a round.
	roundSteps = 1 << 20
	// bytesPerStep is what an LSM compaction of small keys writes in the time of one step.
	bytesPerStep = 4
	// spansMax bounds the memory. Spans that find no room are reported again after the next round.
	spansMax = 256
)

// Span is a range of engine keys, with both ends included, and the steps that reads have wasted in it.
type Span struct {
	First, Last []byte
	Steps       int64
}

// Ledger is safe for concurrent use. The zero value is ready.
type Ledger struct {
	mu     sync.Mutex
	spans  []Span // disjoint and in key order
	credit int64  // in steps; negative after an expensive compaction
}

// Add records the steps that one read has wasted. It copies the keys.
func (l *Ledger) Add(s Span) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.credit += s.Steps
	from, _ := slices.BinarySearchFunc(l.spans, s.First, func(o Span, key []byte) int { return bytes.Compare(o.Last, key) })
	to := from
	for ; to < len(l.spans) && bytes.Compare(l.spans[to].First, s.Last) <= 0; to++ {
		s = union(s, l.spans[to])
	}
	l.spans = slices.Replace(l.spans, from, to, Span{bytes.Clone(s.First), bytes.Clone(s.Last), s.Steps})
	if len(l.spans) > spansMax {
		least := slices.MinFunc(l.spans, bySteps)
		l.spans = slices.DeleteFunc(l.spans, func(o Span) bool { return bytes.Equal(o.First, least.First) })
	}
}

func union(a, b Span) Span {
	if bytes.Compare(b.First, a.First) < 0 {
		a.First = b.First
	}
	if bytes.Compare(b.Last, a.Last) > 0 {
		a.Last = b.Last
	}
	a.Steps += b.Steps
	return a
}

func bySteps(a, b Span) int { return cmp.Compare(a.Steps, b.Steps) }

// Round is the work that the reads so far have paid for. One goroutine uses it.
type Round struct {
	// Spans has the worst first.
	Spans []Span

	ledger *Ledger
	credit int64
}

// Begin returns nil until the credit suffices for a round. The caller must End a round before it begins another.
func (l *Ledger) Begin() *Round {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.credit < roundSteps {
		return nil
	}
	r := &Round{Spans: l.spans, ledger: l, credit: l.credit}
	slices.SortStableFunc(r.Spans, func(a, b Span) int { return bySteps(b, a) })
	l.spans, l.credit = nil, 0
	return r
}

// Spend charges the bytes that a compaction wrote, and reports whether the round can afford another.
func (r *Round) Spend(written int64) bool {
	r.credit -= written / bytesPerStep
	return r.credit > 0
}

// End keeps only the round's debt. Reads during the round reduce it, but do not start another: what they stepped over
// has probably gone.
func (r *Round) End() {
	l := r.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	l.spans, l.credit = nil, min(r.credit+l.credit, 0)
}
