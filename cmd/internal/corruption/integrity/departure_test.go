package integrity

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/cmd/internal/rpc/peercall/peercalltest"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

type fixedOrder struct{ Order }

func (fixedOrder) ReadPoint(context.Context) (pdpb.ReadPoint, error) { return pdpb.ReadPoint{}, nil }

// scriptedRegion has replicas that give the hashes of responses, each after its time. Store 1 compares them.
type scriptedRegion struct {
	*Checker
	d        *pdpb.Descriptor
	declines map[raftid.StoreID]int // so many requests
}

func newScriptedRegion(t *testing.T, words string, takes ...time.Duration) *scriptedRegion {
	d, got := responses(words)
	for _, digest := range got {
		digest.Stamp = 1
	}
	cluster := peercalltest.New(t, len(d.Peers))
	counter := prometheus.NewCounter(prometheus.CounterOpts{Name: "unused"})
	ledger := &Ledger{}
	ledger.ranges.Store(&[]ledgerRange{{}})
	r := &scriptedRegion{d: d, declines: map[raftid.StoreID]int{}, Checker: &Checker{
		cfg:     Config{Peers: cluster.Endpoints[1], Order: fixedOrder{}, Ledger: ledger, RetryPause: time.Second, Logger: zap.NewNop()},
		matched: counter, partial: counter, mismatched: counter, skipped: counter,
	}}
	for store, e := range cluster.Endpoints {
		cluster.Down[store] = got[store] == nil
		requests := 0
		digestCall.Handle(e, func(ctx context.Context, _ *integritypb.DigestRequest) (*integritypb.DigestResponse, error) {
			requests++
			if requests <= r.declines[store] {
				return nil, errors.New("compacted")
			}
			return got[store], task.Sleep(ctx, takes[store-1])
		})
	}
	return r
}

// admit asks for the demotion of a voter, and waits for at most some time.
func (r *scriptedRegion) admit(t *testing.T, leaver raftid.StoreID, wait time.Duration) (pdpb.GroupReport, error) {
	ctx, cancel := context.WithTimeout(t.Context(), wait)
	defer cancel()
	err := r.admitDeparture(ctx, r.d, leaver)
	report := pdpb.GroupReport{Group: r.d.ID, Epoch: r.d.Epoch}
	r.Annotate(&report)
	return report, err
}

func TestDepartureWaitsForASlowReplicaOnlyIfItsHashCounts(t *testing.T) {
	const s, slow = time.Second, 30 * time.Minute
	for name, tc := range map[string]struct {
		words string
		takes []time.Duration
		waits string // for this member, once a minute has passed
	}{
		"the slow one leaves":           {"a a a +a'", []time.Duration{s, slow, s, s}, ""},
		"the slow one stays":            {"a a a +a'", []time.Duration{s, s, slow, s}, "3"},
		"only a voter and a copy agree": {"a a - +a'", []time.Duration{s, slow, s, s}, "2"},
		"one of the others is a copy":   {"a a a' +a'", []time.Duration{s, slow, s, s}, "2"},
		"the others differ":             {"a a b +a'", []time.Duration{s, slow, s, s}, "2"},
	} {
		synctest.Test(t, func(t *testing.T) {
			report, err := newScriptedRegion(t, tc.words, tc.takes...).admit(t, 2, time.Minute)
			if tc.waits == "" && err != nil || tc.waits != "" && (err == nil || !strings.Contains(report.Obstacle, "far slower on "+tc.waits+" ")) {
				t.Errorf("%s: got %v and %+v", name, err, report)
			}
		})
	}
}

func TestLargeRegionIsComparedInFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newScriptedRegion(t, "a a a", 10*time.Minute, 25*time.Minute, 9*time.Minute)
		if report, err := r.admit(t, 2, 24*time.Minute); err == nil || !report.Comparing || report.Obstacle != "" {
			t.Errorf("before the last hash: %v and %+v", err, report)
		}
		if _, err := r.admit(t, 2, 2*time.Minute); err != nil {
			t.Errorf("after it: %v", err)
		}
	})
}

func TestSkippedReplicaIsComparedIfAnotherLeavesInstead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newScriptedRegion(t, "a b a", 0, time.Minute, 0)
		if _, err := r.admit(t, 2, 10*time.Second); err != nil {
			t.Fatal(err)
		}
		if _, err := r.admit(t, 3, time.Hour); err == nil || !strings.Contains(err.Error(), "wrong data on 2") {
			t.Errorf("got %v", err)
		}
	})
}

func TestDepartureKeepsAVoterThatMayBeRight(t *testing.T) {
	for words, want := range map[string]string{
		"a a a": "", "a b a": "", "a a -": "",
		"b a a": "wrong data on 1", "a b a'": "--keep", "a b -": "until the other voters respond",
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newScriptedRegion(t, words, 0, 0, 0)
			r.declines[1] = verifyRounds - 1
			report, err := r.admit(t, 2, time.Minute)
			if (err == nil) != (want == "") || !strings.Contains(report.Obstacle, want) || report.Undecided != (want == "--keep") {
				t.Errorf("%s: got %v and %+v, want %q", words, err, report, want)
			}
		})
	}
}

func TestVoterThatKeepsDecliningCanLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newScriptedRegion(t, "a a a", 0, 0, 0)
		r.declines[2] = 100
		if _, err := r.admit(t, 2, time.Minute); err != nil {
			t.Error(err)
		}
	})
}

func TestObstacleEndsWithItsComparison(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newScriptedRegion(t, "a b a'", 0, 0, 0)
		if report, _ := r.admit(t, 2, time.Minute); !report.Undecided {
			t.Fatalf("got %+v", report)
		}
		time.Sleep(departurePauses * r.cfg.RetryPause)
		var report pdpb.GroupReport
		r.Annotate(&report)
		if report.Undecided || report.Obstacle != "" {
			t.Errorf("got %+v", report)
		}
	})
}
