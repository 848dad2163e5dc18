package stage

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestStagesDivideTheRequest(t *testing.T) {
	second := func() { time.Sleep(time.Second) }
	for name, tc := range map[string]struct {
		run  func(context.Context)
		want string
	}{
		"overlapping waits": {func(ctx context.Context) {
			Enter(ctx, TxnLock)
			a := Begin(ctx, Backoff)
			second()
			b, c := Begin(ctx, Backoff), Begin(ctx, RemoteRead)
			for _, w := range []Wait{a, b, c} {
				w.End()
				second()
			}
		}, "[{retry-backoff 0s 2s} {remote-read 2s 3s} {txn-lock 3s 4s}]"},
		"admission does not resume": {func(ctx context.Context) {
			second()
			Begin(ctx, Read).End()
			second()
		}, "[{admission 0s 1s} {other 1s 2s}]"},
		"forwarded": {func(ctx context.Context) {
			time.Sleep(7 * time.Second)
			From(ctx).Forwarded(LeaderTimes{0, 2 * time.Second, 3 * time.Second, 0})
		}, "[{forward 0s 1s} {raft-commit 1s 3s} {ordering 3s 6s} {forward 6s 7s}]"},
		"leader reports impossible times": {func(ctx context.Context) {
			second()
			From(ctx).Forwarded(LeaderTimes{-1, time.Hour, time.Hour, 0})
		}, "[{raft-commit 0s 1s}]"},
		"leader continues after a timeout": {func(ctx context.Context) {
			Enter(ctx, Order)
			second()
			From(ctx).Finish()
			Enter(ctx, Apply)
			second()
		}, "[{ordering 0s 1s}]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			trace := Start(t.Context(), Admission)
			trace.KeepIntervals()
			tc.run(context.WithoutCancel(trace))
			sum := trace.Finish()
			var totals [count]time.Duration
			for _, in := range sum.Intervals {
				totals[in.Stage] += in.End - in.Start
			}
			if got := fmt.Sprint(sum.Intervals); got != tc.want || totals != sum.Totals {
				t.Errorf("%s: got %s with totals %v, want %s", name, got, sum.Totals, tc.want)
			}
		})
	}
}

func TestIntervalsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trace := Start(t.Context(), Admission)
		trace.KeepIntervals()
		for i := range 1000 {
			trace.Enter(Queue + Stage(i%2))
			time.Sleep(time.Second)
		}
		sum := trace.Finish()
		if len(sum.Intervals) != intervalsMax || sum.Intervals[intervalsMax-1].End != intervalsMax*time.Second || sum.Totals[Queue] != 500*time.Second {
			t.Errorf("got %v with totals %v", sum.Intervals, sum.Totals)
		}
	})
}

// BenchmarkWrite makes the calls of one local write.
func BenchmarkWrite(b *testing.B) {
	b.ReportAllocs()
	for b.Loop() {
		trace := Start(b.Context(), Admission)
		trace.Route(1, 1)
		for _, s := range [...]Stage{Queue, RaftCommit, Order, Apply, Other} {
			Enter(trace, s)
		}
		trace.Finish()
	}
}
