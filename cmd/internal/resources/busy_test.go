package resources

import (
	"runtime"
	"testing"
	"time"
)

func TestBusyMeter(t *testing.T) {
	var s cpuSample
	now := time.Now()
	m := &BusyMeter{cpus: 4, sample: func() cpuSample { return s }, sampledAt: now}
	for _, c := range []struct {
		name   string
		after  time.Duration
		sample cpuSample
		want   float64
	}{
		{"without the machine's times", time.Second, cpuSample{process: 1}, 0.25},
		{"within the window", busyWindow / 2, cpuSample{process: 2}, 0.25},
		{"beside a busy neighbour", time.Second - busyWindow/2, cpuSample{2, 12, 4}, 0.75},
		{"at its quota on an idle machine", time.Second, cpuSample{6, 16, 16}, 1},
		{"after a failed read of the machine's times", time.Second, cpuSample{process: 8}, 0.5},
	} {
		s, now = c.sample, now.Add(c.after)
		if got := m.shareAt(now); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestMachineTimesAreKnownOnLinux(t *testing.T) {
	if s := machineTimes(); runtime.GOOS == "linux" && s.machineBusy+s.machineIdle == 0 {
		t.Errorf("%+v", s)
	}
}
