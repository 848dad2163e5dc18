package raftstore

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestSnapshotPacing(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name          string
		rate          int64
		usual, during time.Duration
		cpu, slowdown float64
	}{
		{"fast disk", 16 << 20, ms, 5 * ms, 0, 1},
		{"disk that is always slow", 16 << 20, 30 * ms, 60 * ms, 0, 1},
		{"saturated disk", 16 << 20, ms, 60 * ms, 0, 8},
		{"lowest rate", 2 << 20, ms, 60 * ms, 0, 2},
		{"syncs that wait for a processor", 16 << 20, ms, 60 * ms, 1, 1},
		{"saturated disk and busy processors", 16 << 20, ms, 60 * ms, 0.7, 8},
		{"saturated disk and saturated processors", 16 << 20, ms, 200 * ms, 1, 8},
	} {
		synctest.Test(t, func(t *testing.T) {
			var pacer SnapshotPacer
			pacer.ObserveCPU(c.cpu)
			for range 100 {
				pacer.ObserveSync(time.Now(), c.usual)
			}
			w := (&replica{ctx: t.Context()}).throttle(io.Discard, newSnapshotLimiter(c.rate), &pacer)
			chunk := make([]byte, c.rate/64)
			// slowdown writes what takes 100 s at the full rate.
			slowdown := func(sync time.Duration) float64 {
				began := time.Now()
				for range 6400 {
					if _, err := w.Write(chunk); err != nil {
						t.Fatal(err)
					}
					pacer.ObserveSync(time.Now(), sync)
				}
				return time.Since(began).Seconds() / 100
			}
			if got := slowdown(c.during); got < 0.9*c.slowdown || got > 1.01*c.slowdown {
				t.Errorf("%s: slowed down %.2f times, want %g", c.name, got, c.slowdown)
			}
			time.Sleep(paceRecovery)
			if got := slowdown(c.usual); got > 1.01 {
				t.Errorf("%s: still slowed down %.2f times after the disk recovered", c.name, got)
			}
		})
	}
}
