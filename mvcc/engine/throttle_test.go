package engine

import (
	"errors"
	"testing"
	"time"

	"braid/mvcc"
)

func TestThrottle(t *testing.T) {
	for _, c := range []struct {
		name      string
		sublevels int32
		batch     int64
		want      time.Duration // for 256 MiB
	}{
		{"below the mark", l0SublevelsHigh - 1, 64 << 10, 0},
		{"at the mark", l0SublevelsHigh, 64 << 10, time.Second},
		{"small writes add up", l0SublevelsHigh + 2, 4 << 10, 4 * time.Second},
		{"before a stall", l0SublevelsMax - 1, 64 << 10, 128 * time.Second},
		{"far beyond a stall", 100, 64 << 10, 256 * time.Second},
		{"one huge write", l0SublevelsMax - 1, 256 << 20, throttleDelayMax},
	} {
		var th throttle
		th.setSublevels(c.sublevels)
		var took time.Duration
		clock := func() time.Time { return time.Unix(1, 0).Add(took) }
		for range 256 << 20 / c.batch {
			took += th.delay(c.batch, clock)
		}
		if (took - c.want).Abs() > throttleDelayMin {
			t.Errorf("%s: took %v, want %v", c.name, took, c.want)
		}
		if th.setSublevels(0); th.delay(c.batch, clock) != 0 {
			t.Errorf("%s: a write waits after compaction caught up", c.name)
		}
	}
}

func TestOnlyVersionsAreThrottled(t *testing.T) {
	e := tenKeys(t)
	e.notify.stop()                     // it would reset the rate
	e.notify.quit = make(chan struct{}) // for Close
	e.throttle.setSublevels(l0SublevelsMax)
	for _, version := range []bool{false, true} {
		b := e.NewBatch()
		err := b.SetPosition(1, []byte("position"))
		if version {
			err = errors.Join(err, b.Put(&mvcc.Version{Key: []byte("0"), Mod: 3}))
		}
		err = errors.Join(err, b.Commit(), b.Close())
		if throttled := !e.throttle.next.IsZero(); err != nil || throttled != version {
			t.Errorf("with a version: %v; throttled: %v, %v", version, throttled, err)
		}
	}
}
