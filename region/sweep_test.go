package region

import (
	"fmt"
	"testing"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// Every batch of a sweep rewrites the position, which lists all effects. So the batches must be full.
func TestSweepFillsItsBatches(t *testing.T) {
	const (
		attempt   = 1
		keys      = 120
		batchKeys = 10 // not a multiple of the four keys in each group, so effects span batches
	)
	l := newLone(t, func(c *Config) {
		c.Limits.BulkKeys = batchKeys
		c.Observer.Mismatch = func(err error) { t.Error(err) }
	})
	l.load(keys)
	key := func(i int) []byte { return fmt.Appendf(nil, "k%03d", i) }
	kept := func(i int) bool { return i%4 == 3 }
	req := &regionpb.PrepareRequest{Region: testDesc.ID, Attempt: attempt, Participants: []regionpb.RegionID{testDesc.ID}}
	for i := 0; i < keys; i += 4 {
		req.Effects = append(req.Effects, regionpb.BulkDelete(mvcc.Span{Start: key(i), End: key(i + 3)}, 0, 3),
			regionpb.Effect{Key: key(i + 3), KeepValue: true, Version: 2, CreateKind: regionpb.CreateKnown, Create: 2})
		req.Subs = append(req.Subs, int64(i), int64(i+3))
	}
	l.r.Lock(&Lock{Attempt: attempt, Age: attempt, Owner: 1, Spans: []regionpb.LockSpan{{Span: testDesc.Span, Exclusive: true}},
		Reply: func(grant regionpb.LockGrant, err error) {
			must(err)
			req.Lock = grant.ID
			l.r.Prepare(&Prepare{Request: req, Reply: func(_ mvcc.Revision, err error) { must(err) }})
		}})
	l.work()
	l.work()
	l.commit(l.log.LastIndex())
	report, _ := l.r.BuildReport()
	item, _ := l.pd.order(&report, 0)
	rev := l.pd.rev + 1
	item.Decisions = []pdpb.Decision{{Attempt: attempt, Commit: true, Rev: rev}}

	l.park = true
	l.r.Deliver([]pdpb.Item{*item})
	l.work()
	var cursor *regionpb.SweepCursor
	batches := 0
	for l.parked != nil {
		l.unpark()
		if next := l.r.applier.pos.Sweep; next != nil && next != cursor {
			cursor = next
			batches++
			if s := l.r.Stats(); s.SweepLeft != keys-int64(s.Swept) {
				t.Errorf("%d of %d keys are swept, and %d are left", s.Swept, keys, s.SweepLeft)
			}
		}
	}
	if l.fatal != nil || batches == 0 || batches > keys/batchKeys {
		t.Errorf("%d batches for %d keys, and error %v", batches, keys, l.fatal)
	}
	for i := range keys {
		v, _, err := l.store.Get(key(i), rev)
		if err != nil || v.Mod != rev || v.Sub != int64(i) || v.Tombstone() == kept(i) || kept(i) && string(v.Value) != "v" {
			t.Errorf("key %d is %+v, with error %v", i, v, err)
		}
	}
}
