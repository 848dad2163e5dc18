package integrity

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/mvcc"
	"braid/mvcc/engine"
)

type ledgerFixture struct {
	*Ledger
	t   *testing.T
	now time.Time
}

func newLedger(t *testing.T) *ledgerFixture {
	e, err := engine.Open(engine.Options{Dir: t.TempDir(), Logger: zap.NewNop()})
	f := &ledgerFixture{Ledger: &Ledger{engine: e}, t: t, now: time.Unix(1e9, 0)}
	f.check(err)
	t.Cleanup(func() { f.check(e.Close()) })
	return f
}

func (f *ledgerFixture) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *ledgerFixture) open(starts uint64) {
	var err error
	f.Ledger, err = OpenLedger(f.engine, starts, f.now)
	f.check(err)
}

func (f *ledgerFixture) addReplica() {
	b := f.engine.NewBatch()
	f.check(errors.Join(b.SetPosition(2, []byte("position")), b.Commit(), b.Close()))
}

func (f *ledgerFixture) agree(span mvcc.Span, stamp uint64) {
	f.now = f.now.Add(time.Second)
	f.check(f.record(&integritypb.Outcome{StartKey: span.Start, EndKey: span.End, Stamp: stamp, Trust: integritypb.Trust_FULL, Unanimous: true}, f.now))
}

func (f *ledgerFixture) wantTrust(when string, want integritypb.Trust) {
	f.t.Helper()
	if got := f.status(mvcc.Span{}).trust; got != want {
		f.t.Errorf("%s: trust is %v, want %v", when, got, want)
	}
}

func TestLedgerDistrustsWhatItDidNotSee(t *testing.T) {
	f := newLedger(t)
	f.open(1)
	f.addReplica()
	f.open(2)
	f.wantTrust("after a restart of a founder", integritypb.Trust_FULL)
	f.open(4)
	f.wantTrust("after a start of another release", integritypb.Trust_UNKNOWN)
	f.agree(mvcc.Span{}, f.stamp())
	f.open(5)
	f.wantTrust("after a comparison and a restart", integritypb.Trust_FULL)

	f = newLedger(t)
	f.addReplica()
	f.open(1)
	f.wantTrust("with data from before the ledger", integritypb.Trust_UNKNOWN)
}

func TestOutcomeDoesNotVouchForALaterCopy(t *testing.T) {
	f := newLedger(t)
	f.open(1)
	span, before := mvcc.Span{Start: []byte("b"), End: []byte("c")}, f.stamp()
	var during uint64
	f.check(f.Install(span, func() error {
		during = f.stamp()
		f.agree(mvcc.Span{}, during)
		return nil
	}))
	f.agree(mvcc.Span{}, before)
	f.agree(mvcc.Span{}, during)
	f.wantTrust("after outdated outcomes", integritypb.Trust_COPIED)
	earlierRun := f.stamp()
	f.open(2)
	f.agree(span, earlierRun)
	f.wantTrust("after an outcome for an earlier run", integritypb.Trust_COPIED)
	f.agree(span, f.stamp())
	f.wantTrust("after a current outcome", integritypb.Trust_FULL)
}

func TestDifferenceLastsUntilAllVotersAgree(t *testing.T) {
	f := newLedger(t)
	f.open(1)
	f.check(f.record(&integritypb.Outcome{Stamp: f.stamp(), Difference: "evidence"}, f.now))
	f.open(2)
	f.check(f.record(&integritypb.Outcome{Stamp: f.stamp()}, f.now))
	if got := f.status(mvcc.Span{}).difference; got != "evidence" {
		t.Errorf("after a restart and a partial match, the difference is %q", got)
	}
	f.agree(mvcc.Span{}, f.stamp())
	if got := f.status(mvcc.Span{}).difference; got != "" {
		t.Errorf("after a full match, the difference is %q", got)
	}
}

// The spans of updates cross each other, as they do after splits and merges.
func TestLedgerMatchesModel(t *testing.T) {
	const cells = 12
	spanOfCells := func(from, to int) (s mvcc.Span) {
		if from > 0 {
			s.Start = []byte{byte(from)}
		}
		if to < cells {
			s.End = []byte{byte(to)}
		}
		return s
	}
	f, random, starts := newLedger(t), rand.New(rand.NewPCG(1, 2)), uint64(1)
	f.open(starts)
	f.addReplica()
	var compared [cells]time.Time
	var copied [cells]bool
	for step := range 1000 {
		from := random.IntN(cells)
		to := from + 1 + random.IntN(cells-from)
		isCopy := random.IntN(3) == 0
		var at time.Time
		if isCopy {
			f.check(f.Install(spanOfCells(from, to), func() error { return nil }))
		} else {
			f.agree(spanOfCells(from, to), f.stamp())
			at = f.now
		}
		for i := from; i < to; i++ {
			compared[i], copied[i] = at, isCopy
		}
		if random.IntN(10) == 0 {
			starts++
			f.open(starts)
		}
		for i := range cells {
			span := spanOfCells(i, i+1)
			if at, s := f.Compared(span), f.status(span); !at.Equal(compared[i]) || (s.trust == integritypb.Trust_COPIED) != copied[i] {
				t.Fatalf("step %d, cell %d: compared at %v with trust %v, want %v and copied=%t", step, i, at, s.trust, compared[i], copied[i])
			}
		}
	}
	stored, err := f.engine.Positions()
	f.check(err)
	if len(stored) > cells+2 {
		t.Errorf("%d records describe %d ranges", len(stored), cells)
	}
}
