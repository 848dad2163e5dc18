package storedcount

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"braid/mvcc"
	"braid/mvcc/mvccmem"
)

// store keeps its table's records as records of the system space.
type store struct {
	*mvccmem.Store
	t       *testing.T
	size    int64
	table   *Table
	rev     atomic.Int64
	written atomic.Int64 // records
	scanned int64        // by jobs
}

const recordKind mvcc.RecordKind = 'C'

func newStore(t *testing.T, size int64) *store {
	s := &store{Store: mvccmem.New(), t: t, size: size}
	s.crash()
	return s
}

func (s *store) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *store) crash() {
	s.Store = s.Crash()
	var records []Record
	s.must(s.Records(recordKind, mvcc.Span{}, func(k mvcc.RecordKey, value []byte) bool {
		records = append(records, Record{k.At, value})
		return true
	}))
	s.table = New(s, s.size, records)
}

func (s *store) PinHeads(span mvcc.Span) (Heads, error) {
	var heads []mvcc.Version
	err := s.Scan(span, mvcc.Latest, mvcc.ScanOptions{Tombstones: true}, func(v *mvcc.Version) bool {
		heads = append(heads, *v)
		return true
	})
	return func(fn func(*mvcc.Version) bool) error {
		for i := 0; i < len(heads) && fn(&heads[i]); i++ {
		}
		return nil
	}, err
}

func (s *store) WriteCounts(records []Record) error { return s.commit(s.NewBatch(), records) }

func (s *store) commit(b mvcc.Batch, records []Record) (err error) {
	for _, r := range records {
		err = errors.Join(err, b.SetRecord(mvcc.RecordKey{Kind: recordKind, At: r.Start}, r.Value))
	}
	s.written.Add(int64(len(records)))
	return errors.Join(err, b.Commit(), b.Close())
}

func key(i int) []byte { return fmt.Appendf(nil, "%05d%s", i, strings.Repeat("x", i%3)) }

func keys(from, to int) (list [][]byte) {
	for i := from; i < to; i++ {
		list = append(list, key(i))
	}
	return list
}

// toggle deletes the keys that exist and creates the others, in one revision.
func (s *store) toggle(keys ...[]byte) error {
	rev := mvcc.Revision(s.rev.Add(1))
	b := s.NewBatch()
	var changes Changes
	defer changes.Reset()
	for i, k := range keys {
		v := mvcc.Version{Key: k, Mod: rev, Sub: int64(i)}
		old, _, err := s.Get(k, mvcc.Latest)
		if old.Tombstone() {
			v.Create, v.Version = rev, 1
		}
		if err = errors.Join(err, b.Put(&v)); err != nil {
			return err
		}
		changes.Put(&v)
	}
	return s.table.Commit(&changes, func(records []Record) error { return s.commit(b, records) })
}

func (s *store) maintain(spans ...mvcc.Span) {
	s.t.Helper()
	for {
		job, err := s.table.Maintain(spans)
		if s.must(err); job == nil {
			return
		}
		n, err := job.Run()
		s.must(err)
		s.scanned += n
	}
}

// check compares what is known of a span with a scan, and returns how many keys are not.
func (s *store) check(span mvcc.Span, rev mvcc.Revision) (unknown int64) {
	s.t.Helper()
	for !span.Empty() {
		got, end, known := s.table.StoredCount(span, rev)
		part := mvcc.Span{Start: span.Start, End: end}
		var want mvcc.KeyCount
		s.must(s.Scan(part, rev, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
			want = want.Plus(mvcc.KeyCount{Keys: 1, KeyBytes: int64(len(v.Key))})
			return true
		}))
		if part.Empty() || !span.Covers(part) || known && got != want {
			s.t.Fatalf("%v of %v at revision %d: got %+v, want %+v", part, span, rev, got, want)
		}
		if !known {
			unknown += want.Keys
		}
		if end == nil {
			break
		}
		span.Start = end
	}
	return unknown
}

// install replaces a span by a snapshot of from.
func (s *store) install(from *mvccmem.Store, span mvcc.Span, then func()) {
	data, _ := from.ExportSpan(0, span)
	built := s.table.NewBuilder(span)
	for v := range data.All() {
		built.Add(v)
	}
	s.must(s.table.Replace(built, func() error {
		defer then()
		return s.InstallSpan(1, data, nil)
	}))
}

func TestRandomHistories(t *testing.T) {
	const space = 120
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 1))
		s := newStore(t, 1<<rng.IntN(4))
		span := func() mvcc.Span {
			from := rng.IntN(space)
			return []mvcc.Span{{}, {Start: key(from)}, {End: key(from)}, {Start: key(from), End: key(from + 1 + rng.IntN(40))}}[rng.IntN(4)]
		}
		var job *Job
		var floor mvcc.Revision
		older, spans := s.Crash(), []mvcc.Span{{}}
		for range 300 {
			switch p := rng.IntN(100); {
			case p < 45:
				s.must(s.toggle(key(rng.IntN(space))))
			case p < 55:
				from := rng.IntN(space)
				s.must(s.toggle(keys(from, from+rng.IntN(30))...))
			case p < 85 && job == nil:
				var err error
				job, err = s.table.Maintain(spans)
				s.must(err)
			case p < 85:
				_, err := job.Run()
				s.must(err)
				job = nil
			case p < 88:
				at := key(rng.IntN(space))
				spans = [][]mvcc.Span{{span()}, {{End: at}, {Start: at}}}[rng.IntN(2)]
			case p < 91:
				s.install(older, span(), func() {})
			case p < 92: // the process ends between the data and its counts
				var durable *mvccmem.Store
				s.install(older, span(), func() { durable = s.Crash() })
				s.Store, job = durable, nil
				s.crash()
			case p < 94:
				to := mvcc.Revision(s.rev.Load() - rng.Int64N(10))
				s.GC(mvcc.Span{}, 0, to)
				floor = max(floor, to)
			case p < 98:
				s.Flush()
				if p == 94 {
					older = s.Crash()
				}
			default:
				s.crash()
				job = nil
			}
			s.check(span(), max(floor, mvcc.Revision(s.rev.Load()-rng.Int64N(20))))
		}
		if job != nil {
			_, err := job.Run()
			s.must(err)
		}
		s.maintain(mvcc.Span{})
		if n := s.check(mvcc.Span{}, mvcc.Latest); n > 0 {
			t.Fatalf("seed %d: %d keys stay unknown", seed, n)
		}
	}
}

func TestOnlyEdgesAreUnknown(t *testing.T) {
	const size, total = 16, 4000
	s := newStore(t, size)
	for i := 0; i < total; i += 10 {
		s.must(s.toggle(keys(i, i+10)...))
		s.maintain(mvcc.Span{})
	}
	if s.scanned > total*3/2 || s.written.Load() > total/10+total/size*3/2 {
		t.Errorf("%d creations in batches of 10 cost %d scanned keys and %d records", total, s.scanned, s.written.Load())
	}
	s.Flush()
	s.crash()
	left, right := mvcc.Span{End: key(1234)}, mvcc.Span{Start: key(1234)}
	if all, part := s.check(mvcc.Span{}, total), s.check(left, total); all > 0 || part > divideAbove*size {
		t.Errorf("after a restart, counts scan %d and %d keys", all, part)
	}
	s.scanned = 0
	s.maintain(left, right)
	if n := s.check(left, total) + s.check(right, total); n > 0 || s.scanned > divideAbove*size {
		t.Errorf("a split cost %d scanned keys, and counts of its regions scan %d", s.scanned, n)
	}
	before := mvcc.Revision(s.rev.Load())
	for i := range historyMax {
		s.must(s.toggle(key(i), key(2000+i)))
	}
	if n := s.check(mvcc.Span{}, before); n > 0 {
		t.Errorf("a count at a recent revision scans %d keys", n)
	}
	if !s.table.Counted(left) || New(nil, size, nil).Counted(left) {
		t.Error("a span must be counted after maintenance, and not without records")
	}
	if n := s.table.SpanKeys(left); n != 1234-historyMax {
		t.Errorf("the left region has %d keys", n)
	}
	if middle := string(s.table.MiddleKey(left)); middle < string(key(600)) || middle > string(key(640)) {
		t.Errorf("its middle is %q", middle)
	}
}

// Every split makes a job, so a search from the first span for each job would be quadratic in the regions.
func TestMaintenanceContinuesAfterItsLastJob(t *testing.T) {
	const regions, regionKeys = 20, 10
	s := newStore(t, 4)
	s.must(s.toggle(keys(0, regions*regionKeys)...))
	var spans []mvcc.Span
	for i := range regions {
		spans = append(spans, mvcc.Span{Start: key(i * regionKeys), End: key((i + 1) * regionKeys)})
	}
	for i, span := range spans {
		job, err := s.table.Maintain(spans)
		s.must(err)
		if job == nil {
			t.Fatalf("region %d has no job", i)
		}
		if got := job.built.span; !sameSpan(got, span) {
			t.Fatalf("job %d scans %v, want %v", i, got, span)
		}
		_, err = job.Run()
		s.must(err)
		if i == 1 {
			s.table.Recheck(spans[0])
		}
	}
	s.scanned = 0
	s.maintain(spans...)
	if s.scanned != regionKeys {
		t.Errorf("the work that arose behind the pass scanned %d keys, want %d", s.scanned, regionKeys)
	}
}

func TestMaintenanceEndsIfAParentStillCoversItsChild(t *testing.T) {
	s := newStore(t, 16)
	s.must(s.toggle(keys(0, 4)...))
	spans := []mvcc.Span{{}, {Start: key(2)}}
	for jobs := 0; ; jobs++ {
		job, err := s.table.Maintain(spans)
		s.must(err)
		if job == nil {
			break
		}
		if jobs == len(spans) {
			t.Fatalf("%v is scanned again", job.built.span)
		}
		_, err = job.Run()
		s.must(err)
	}
	if n := s.check(spans[1], mvcc.Latest); n > 0 {
		t.Errorf("%d keys of the child are unknown", n)
	}
}

func TestMiddleOfLongKeysIsShort(t *testing.T) {
	const total, size = 210, 10
	long := func(i int) []byte { return fmt.Appendf(nil, "%03d%s", i, strings.Repeat("x", 2*startBytesMax)) }
	s := newStore(t, size)
	for i := range total {
		s.must(s.toggle(long(i)))
	}
	for _, regions := range [][]mvcc.Span{{{}}, {{End: long(total / 2)}, {Start: long(total / 2)}}} {
		s.maintain(regions...)
		if middle := string(s.table.MiddleKey(mvcc.Span{})); len(middle) > len("000") || middle < "070" || middle > "130" {
			t.Errorf("after %d regions, the middle is %.20q, of %d bytes", len(regions), middle, len(middle))
		}
	}
}

func TestDeletedKeysLeaveFewBuckets(t *testing.T) {
	s := newStore(t, 8)
	for range 2 {
		s.must(s.toggle(keys(0, 1000)...))
		s.maintain(mvcc.Span{})
	}
	s.Flush()
	if s.crash(); len(s.table.buckets) != 1 {
		t.Errorf("no keys take %d buckets", len(s.table.buckets))
	}
}

func TestKeysWithALongPrefixAreNotScannedAgainAndAgain(t *testing.T) {
	const total = 300
	s := newStore(t, 2)
	for _, k := range keys(0, total) {
		s.must(s.toggle(append([]byte(strings.Repeat("p", startBytesMax)), k...)))
		s.maintain(mvcc.Span{})
	}
	if n := s.check(mvcc.Span{}, mvcc.Latest); n > 0 || s.scanned > 2*total {
		t.Errorf("%d keys are unknown, and %d were scanned", n, s.scanned)
	}
}

func TestAScanCorrectsAWrongCount(t *testing.T) {
	s := newStore(t, 2)
	s.maintain(mvcc.Span{})
	s.must(s.toggle(keys(0, 20)...))
	s.table.buckets[0].Keys++
	job, err := s.table.Maintain([]mvcc.Span{{}})
	s.must(err)
	if _, err := job.Run(); !errors.Is(err, ErrMiscounted) {
		t.Errorf("got %v", err)
	}
	s.maintain(mvcc.Span{})
	if unknown := s.check(mvcc.Span{}, mvcc.Latest); unknown > 0 {
		t.Errorf("%d keys are unknown", unknown)
	}
}

// Whichever way one wrong count is found, another that is far from it must be corrected too.
func TestAMismatchRebuildsAllCounts(t *testing.T) {
	for name, tc := range map[string]struct {
		off        int64 // of the bucket that begins at key 8
		deleteUpTo int
	}{"too high": {1, 20}, "too low": {-1, 20}, "too low at the edge": {-1, 11}} {
		t.Run(name, func(t *testing.T) {
			s := newStore(t, 4)
			s.must(s.toggle(keys(0, 40)...))
			s.maintain(mvcc.Span{})
			wrong := s.table.buckets[2]
			wrong.KeyCount = wrong.Plus(mvcc.KeyCount{Keys: tc.off, KeyBytes: tc.off * int64(len(key(11)))})
			s.table.buckets[8].Keys += 3
			s.must(s.toggle(keys(0, tc.deleteUpTo)...))
			s.table.Recheck(mvcc.Span{End: key(tc.deleteUpTo)})
			for {
				job, err := s.table.Maintain([]mvcc.Span{{}})
				if job != nil {
					_, err = job.Run()
				}
				if errors.Is(err, ErrMiscounted) {
					break
				}
				if err != nil || job == nil {
					t.Fatalf("maintenance ended with %v", err)
				}
			}
			s.check(mvcc.Span{}, mvcc.Latest)
			s.maintain(mvcc.Span{})
			s.Flush()
			s.crash()
			if unknown := s.check(mvcc.Span{}, mvcc.Latest); unknown > 0 {
				t.Errorf("%d keys are unknown", unknown)
			}
		})
	}
}

func TestVerify(t *testing.T) {
	s := newStore(t, 4)
	s.must(s.toggle(key(1), key(2)))
	s.must(s.toggle(key(2)))
	right := state{known: true, KeyCount: mvcc.KeyCount{Keys: 1, KeyBytes: int64(len(key(1)))}, last: 2}
	for name, tc := range map[string]struct {
		change func(*state)
		want   error
	}{
		"right":           {func(*state) {}, nil},
		"unknown":         {func(s *state) { *s = state{} }, nil},
		"keys":            {func(s *state) { s.Keys++ }, ErrMiscounted},
		"bytes":           {func(s *state) { s.KeyBytes++ }, ErrMiscounted},
		"missed deletion": {func(s *state) { s.last-- }, ErrMiscounted},
	} {
		stored := right
		tc.change(&stored)
		err := Verify([]Record{{Value: stored.append(nil)}}, func(span mvcc.Span, fn func(*mvcc.Version) bool) error {
			return s.Scan(span, mvcc.Latest, mvcc.ScanOptions{Tombstones: true}, fn)
		})
		if !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

var errDisk = errors.New("input/output error")

// damaged is a store whose scans fail at one key.
type damaged struct {
	*store
	key []byte
}

func (d *damaged) PinHeads(span mvcc.Span) (Heads, error) {
	heads, err := d.store.PinHeads(span)
	return func(fn func(*mvcc.Version) bool) error {
		var failed error
		err := heads(func(v *mvcc.Version) bool {
			if string(v.Key) == string(d.key) {
				failed = errDisk
			}
			return failed == nil && fn(v)
		})
		return errors.Join(err, failed)
	}, err
}

func TestAnUnreadableBucketDoesNotStopARebuild(t *testing.T) {
	s := newStore(t, 2)
	s.must(s.toggle(keys(0, 100)...))
	disk := &damaged{s, key(30)}
	s.table = New(disk, s.size, nil)
	spans := []mvcc.Span{{End: key(40)}, {Start: key(40)}}
	for failures := 0; ; {
		job, err := s.table.Maintain(spans)
		s.must(err)
		if job == nil {
			break
		}
		if _, err := job.Run(); errors.Is(err, errDisk) {
			failures++
		} else {
			s.must(err)
		}
		if failures > 1 {
			t.Fatalf("the unreadable bucket is scanned again, while %d keys are unknown", s.check(mvcc.Span{}, mvcc.Latest))
		}
	}
	// The bucket in which the scan failed reaches to the end of its replica's span.
	if unknown := s.check(mvcc.Span{}, mvcc.Latest); unknown != 12 {
		t.Errorf("%d keys are unknown, want 12", unknown)
	}
	disk.key = nil
	s.table.RetryUnreadable()
	s.maintain(spans...)
	if unknown := s.check(mvcc.Span{}, mvcc.Latest); unknown > 0 {
		t.Errorf("%d keys are unknown after a retry", unknown)
	}
}

func TestAFailedCommitCountsNothing(t *testing.T) {
	s := newStore(t, 2)
	s.maintain(mvcc.Span{})
	var changes Changes
	changes.Put(&mvcc.Version{Key: key(1), Mod: 1, Create: 1, Version: 1})
	failure := errors.New("disk full")
	if err := s.table.Commit(&changes, func([]Record) error { return failure }); err != failure {
		t.Errorf("got %v", err)
	}
	s.must(s.toggle(key(2)))
	s.check(mvcc.Span{}, mvcc.Latest)
}

// The writers' keys interleave, so that they share every bucket.
func TestConcurrentWritersAndMaintenance(t *testing.T) {
	const writers = 4
	s := newStore(t, 4)
	var wg sync.WaitGroup
	var finished atomic.Int64
	for w := range writers {
		wg.Go(func() {
			defer finished.Add(1)
			rng := rand.New(rand.NewPCG(uint64(w), 1))
			for range 1000 {
				if err := s.toggle(key(rng.IntN(50)*writers+w), key((50+rng.IntN(50))*writers+w)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for i := 0; finished.Load() < writers; i++ {
		s.maintain(mvcc.Span{End: key(i % 400)}, mvcc.Span{Start: key(i % 400)})
	}
	wg.Wait()
	s.maintain(mvcc.Span{})
	s.check(mvcc.Span{}, mvcc.Latest)
	s.Flush()
	if s.crash(); s.check(mvcc.Span{}, mvcc.Latest) > 0 {
		t.Error("some keys are unknown after a restart")
	}
}
