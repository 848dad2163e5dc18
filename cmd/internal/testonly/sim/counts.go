package sim

import (
	"bytes"
	"errors"

	"braid/mvcc"
	"braid/mvcc/mvccmem"
	"braid/mvcc/storedcount"
	"braid/region/host"
)

var countMutants = []Mutant{
	{"countsunwritten", "S8", "bulksnap", []string{"S8", "counts"},
		func(m *mutants) { m.countsUnwritten = true }},
	{"snapkeepscounts", "S8", "bulksnap", []string{"S8", "counts"},
		func(m *mutants) { m.snapshotKeepsCounts = true }},
}

// countRecords is where a mvccmem.Store keeps its stored counts. Snapshots and drops leave this kind alone.
const countRecords mvcc.RecordKind = 'C'

// countsEvery is how many of a store's steps lie between the beginning of a job and its end.
const countsEvery = 8

// storedCounts connects a storedcount.Table to a mvccmem.Store, as the engine does to Pebble. Buckets have one key.
type storedCounts struct {
	*storedcount.Table
	s     *store
	state *mvccmem.Store
	job   *storedcount.Job
	steps int
}

func loadCounts(s *store) *storedCounts {
	var records []storedcount.Record
	s.must(s.engine.Records(countRecords, mvcc.Span{}, func(k mvcc.RecordKey, value []byte) bool {
		records = append(records, storedcount.Record{Start: k.At, Value: value})
		return true
	}))
	c := &storedCounts{s: s, state: s.engine}
	c.Table = storedcount.New(c, 1, records)
	return c
}

func (c *storedCounts) PinHeads(span mvcc.Span) (storedcount.Heads, error) {
	data, _ := c.state.ExportSpan(0, span)
	return func(fn func(*mvcc.Version) bool) error {
		var prev *mvcc.Version
		for v := range data.All() {
			if (prev == nil || string(prev.Key) != string(v.Key)) && !fn(v) {
				break
			}
			prev = v
		}
		return nil
	}, nil
}

func (c *storedCounts) WriteCounts(records []storedcount.Record) error {
	b := c.state.NewBatch()
	return errors.Join(commitCounts(b, records), b.Close())
}

func commitCounts(b mvcc.Batch, records []storedcount.Record) error {
	for _, r := range records {
		if err := b.SetRecord(mvcc.RecordKey{Kind: countRecords, At: r.Start}, r.Value); err != nil {
			return err
		}
	}
	return b.Commit()
}

// replace runs install, which makes data the content of its span.
func (c *storedCounts) replace(data *mvccmem.SpanState, install func() error) error {
	if c.s.w.mut.snapshotKeepsCounts {
		return install()
	}
	built := c.NewBuilder(data.Span)
	for v := range data.All() {
		built.Add(v)
	}
	return c.Replace(built, install)
}

func (c *storedCounts) drop(span mvcc.Span, groups ...uint64) (dropped bool, err error) {
	err = c.replace(&mvccmem.SpanState{Span: span}, func() error {
		dropped, err = c.state.Drop(span, groups...)
		return err
	})
	return dropped, err
}

// step checks the counts, and begins or ends a job. A third of the stores build none, as just after an upgrade.
func (c *storedCounts) step() {
	s := c.s
	if c.steps++; c.steps%countsEvery != 0 {
		return
	}
	c.check()
	var err error
	switch {
	case (s.w.cfg.Seed+uint64(s.i))%3 == 0:
	case c.job == nil:
		c.job, err = c.Maintain(host.Spans(s.host.All()))
	default:
		_, err = c.job.Run()
		c.job = nil
	}
	s.must(err)
}

// check compares every known bucket with a scan. Reads check older revisions.
func (c *storedCounts) check() {
	for start := []byte{}; start != nil; {
		got, end, known := c.StoredCount(mvcc.Span{Start: start}, mvcc.Latest)
		if known {
			part, want := mvcc.Span{Start: start, End: end}, mvcc.KeyCount{}
			c.s.must(c.state.Scan(part, mvcc.Latest, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
				want = want.Plus(mvcc.KeyCount{Keys: 1, KeyBytes: int64(len(v.Key))})
				return true
			}))
			if got != want {
				c.s.w.fail("S8: store %d has stored %+v for %v, and a scan finds %+v", c.s.i, got, part, want)
			}
			c.s.w.stats.StoredCounts++
		}
		start = end
	}
}

// countedBatch commits the stored counts with the versions.
type countedBatch struct {
	mvcc.Batch
	counts  *storedCounts
	changes storedcount.Changes
	keys    [][]byte
	// miscounts says that some version does not follow its predecessor.
	miscounts bool
}

func (b *countedBatch) Put(v *mvcc.Version) error {
	b.changes.Put(v)
	b.keys = append(b.keys, bytes.Clone(v.Key))
	return b.Batch.Put(v)
}

func (b *countedBatch) AddKeys(n int64) {
	b.miscounts = true
	b.Batch.AddKeys(n)
}

func (b *countedBatch) Commit() error {
	defer b.changes.Reset()
	if b.miscounts {
		for _, key := range b.keys {
			b.changes.Doubt(key)
		}
	}
	return b.counts.Commit(&b.changes, func(records []storedcount.Record) error {
		if b.counts.s.w.mut.countsUnwritten {
			records = nil
		}
		return commitCounts(b.Batch, records)
	})
}
