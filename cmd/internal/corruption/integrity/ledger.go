package integrity

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/region/host"
)

const (
	// headerKey is the position record of the ledger's header. Each range has one of the keys after it.
	headerKey = host.LedgerBits
	// stampBits is the room for the copies of one run. The start count is above it.
	stampBits = 32
	// installing is the stamp of a range whose data is being replaced, which no outcome can describe.
	installing = math.MaxUint64
)

// Ledger records when the local data was copied and compared (Q7). It describes key ranges, so splits and merges do
// not affect it. It lies in the engine, and so is replaced, restored and made durable together with the data. It is
// safe for concurrent use, and reading it never waits for the disk.
type Ledger struct {
	engine  *engine.Engine
	created time.Time
	changed chan struct{} // signals a copy or a difference
	ranges  atomic.Pointer[[]ledgerRange]
	clock   atomic.Uint64 // the newest stamp
	dirty   atomic.Bool   // since the last flush

	writing sync.Mutex
	lastKey uint64
}

// ledgerRange reaches to the start of the next. The first starts at the smallest key.
type ledgerRange struct {
	key   uint64 // of its record
	start []byte
	rangeState
}

type rangeState struct {
	trust      integritypb.Trust
	compared   int64  // Unix nanoseconds; 0: never
	difference string // that the last comparisons found
	stamp      uint64 // of the last copy, or else of the start; not stored
}

// OpenLedger must precede the start of the replicas. starts counts the starts on the data directory, this one included.
func OpenLedger(e *engine.Engine, starts uint64, now time.Time) (*Ledger, error) {
	stored, err := e.Positions()
	if err != nil {
		return nil, fmt.Errorf("failed to read the record of comparisons: %w", err)
	}
	l := &Ledger{engine: e, changed: make(chan struct{}, 1), lastKey: headerKey}
	l.clock.Store(starts<<stampBits | 1)
	header := &integritypb.LedgerHeader{}
	var ranges []ledgerRange
	hasReplicas := false
	for key, data := range stored {
		switch {
		case host.IsReplicaPosition(key):
			hasReplicas = true
		case key == headerKey:
			err = proto.Unmarshal(data, header)
		case key&host.LedgerBits == host.LedgerBits:
			r := &integritypb.LedgerRange{}
			err = proto.Unmarshal(data, r)
			ranges = append(ranges, ledgerRange{key, r.StartKey, rangeState{r.Trust, r.Compared, r.Difference, l.stamp()}})
			l.lastKey = max(l.lastKey, key)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: record of comparisons %x: %w", mvcc.ErrCorrupt, key, err)
		}
	}
	slices.SortFunc(ranges, func(a, b ledgerRange) int { return bytes.Compare(a.start, b.start) })
	l.ranges.Store(&ranges)

	// A start that the ledger has missed may have been that of an older release, which records no copies.
	missed := hasReplicas && (header.Starts == 0 || header.Starts+1 != starts)
	header.Starts, header.Created = starts, cmp.Or(header.Created, now.UnixNano())
	l.created = time.Unix(0, header.Created)
	next := slices.Clone(ranges)
	if len(next) == 0 {
		next = []ledgerRange{{rangeState: rangeState{trust: integritypb.Trust_FULL, stamp: l.stamp()}}}
	}
	for i := range next {
		if missed {
			next[i].trust = integritypb.Trust_UNKNOWN
		}
	}
	err = l.replace(0, len(ranges), next, header)
	return l, err
}

// Install runs install, which replaces the data of span by a copy from another store. The engine makes the record
// durable no later than the copy.
func (l *Ledger) Install(span mvcc.Span, install func() error) error {
	err := l.update(span, func(s *rangeState) { *s = rangeState{trust: integritypb.Trust_COPIED, stamp: installing} })
	if err != nil {
		return err
	}
	err = install()
	stamp := l.clock.Add(1)
	return errors.Join(err, l.update(span, func(s *rangeState) { s.stamp = stamp }))
}

// Compared returns when the local data of span was last compared, or the zero time if a part of it never was.
func (l *Ledger) Compared(span mvcc.Span) time.Time {
	if at := l.status(span).compared; at != 0 {
		return time.Unix(0, at)
	}
	return time.Time{}
}

// stamp identifies the data that the engine has now.
func (l *Ledger) stamp() uint64 { return l.clock.Load() }

// status returns the lowest trust and the oldest comparison within span, and any difference.
func (l *Ledger) status(span mvcc.Span) rangeState {
	ranges := *l.ranges.Load()
	from, to := overlapping(ranges, span)
	worst := ranges[from].rangeState
	for _, r := range ranges[from:to] {
		worst.trust, worst.compared = min(worst.trust, r.trust), min(worst.compared, r.compared)
		worst.difference = cmp.Or(worst.difference, r.difference)
	}
	return worst
}

// age returns how long a range has gone without a comparison. After the clock was set back, that is not known.
func (l *Ledger) age(s rangeState, now time.Time) time.Duration {
	if s.compared == 0 {
		return now.Sub(l.created).Abs()
	}
	return now.Sub(time.Unix(0, s.compared)).Abs()
}

// record applies an outcome to the data that has not been replaced since it was hashed.
func (l *Ledger) record(o *integritypb.Outcome, now time.Time) error {
	return l.update(spanOf(o.StartKey, o.EndKey), func(s *rangeState) {
		if s.stamp > o.Stamp {
			return
		}
		s.trust, s.compared = max(s.trust, o.Trust), now.UnixNano()
		if o.Difference != "" || o.Unanimous {
			s.difference = o.Difference
		}
	})
}

// flush starts to make the ledger durable. An idle engine would otherwise keep it in memory.
func (l *Ledger) flush() error {
	dirty := l.dirty.Swap(false)
	if !dirty {
		return nil
	}
	return l.engine.BeginFlush()
}

func (l *Ledger) update(span mvcc.Span, change func(*rangeState)) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	ranges := *l.ranges.Load()
	from, to := overlapping(ranges, span)
	var next []ledgerRange
	if !bytes.Equal(ranges[from].start, span.Start) {
		next = append(next, ranges[from])
	}
	first := len(next)
	for i, r := range ranges[from:to] {
		if i == 0 {
			r.start = bytes.Clone(span.Start)
		}
		change(&r.rangeState)
		if r.difference != "" || r.trust == integritypb.Trust_COPIED {
			defer task.Wake(l.changed)
		}
		if last := len(next) - 1; last >= first && next[last].equivalent(r.rangeState) {
			next[last].stamp = max(next[last].stamp, r.stamp)
		} else {
			next = append(next, r)
		}
	}
	if span.End != nil && (to == len(ranges) || !bytes.Equal(ranges[to].start, span.End)) {
		next = append(next, ledgerRange{start: bytes.Clone(span.End), rangeState: ranges[to-1].rangeState})
	}
	return l.replace(from, to, next, nil)
}

// equivalent reports whether two adjacent ranges can become one.
func (s rangeState) equivalent(o rangeState) bool {
	return s.trust == o.trust && s.compared == o.compared && s.difference == o.difference && (s.stamp == installing) == (o.stamp == installing)
}

// replace stores next in place of ranges[from:to], and the header unless it is nil.
func (l *Ledger) replace(from, to int, next []ledgerRange, header *integritypb.LedgerHeader) error {
	ranges := *l.ranges.Load()
	batch := l.engine.NewBatch()
	defer batch.Close()
	var errs []error
	set := func(key uint64, m proto.Message) {
		data, err := proto.Marshal(m)
		errs = append(errs, err, batch.SetPosition(key, data))
	}
	if header != nil {
		set(headerKey, header)
	}
	for i := range next {
		r := &next[i]
		if from+i < to {
			r.key = ranges[from+i].key
		} else {
			l.lastKey++
			r.key = l.lastKey
		}
		set(r.key, &integritypb.LedgerRange{StartKey: r.start, Trust: r.trust, Compared: r.compared, Difference: r.difference})
	}
	for i := from + len(next); i < to; i++ {
		errs = append(errs, batch.DeletePosition(ranges[i].key))
	}
	err := errors.Join(errs...)
	if err == nil {
		err = batch.Commit()
	}
	if err != nil {
		return fmt.Errorf("failed to write the record of comparisons: %w", err)
	}
	all := slices.Concat(ranges[:from], next, ranges[to:])
	l.ranges.Store(&all)
	l.dirty.Store(true)
	return nil
}

// overlapping returns the bounds of the ranges that share keys with span. There is at least one.
func overlapping(ranges []ledgerRange, span mvcc.Span) (from, to int) {
	from = sort.Search(len(ranges), func(i int) bool { return bytes.Compare(ranges[i].start, span.Start) > 0 }) - 1
	to = sort.Search(len(ranges), func(i int) bool { return span.End != nil && bytes.Compare(ranges[i].start, span.End) >= 0 })
	return from, max(to, from+1)
}

// spanOf reads the bounds of a message, in which an empty end is no bound.
func spanOf(start, end []byte) mvcc.Span {
	if len(end) == 0 {
		end = nil
	}
	return mvcc.Span{Start: start, End: end}
}
