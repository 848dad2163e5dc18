package compare

import "time"

// warmGrowthMax is the MiB of memory that a warm cluster touches for the first time in a second of its CPU time. Each
// such page costs a fault, and at this rate they take under 1% of that time.
const warmGrowthMax = 1.0

// warmMeter decides when a loaded cluster has touched the memory that it will use: its memtables, buffers and heap.
type warmMeter struct {
	window  time.Duration
	samples []memorySample // the first is the newest that is a window old, if any is
}

type memorySample struct {
	at  time.Time
	cpu time.Duration
	// peak is of the anonymous memory so far, since a garbage-collected heap shrinks and grows for ever.
	peak float64
}

// observe reports whether the last window was warm.
func (m *warmMeter) observe(u usage) bool {
	now := memorySample{u.at, u.cpu, u.anonymous}
	if n := len(m.samples); n > 0 {
		now.peak = max(now.peak, m.samples[n-1].peak)
	}
	m.samples = append(m.samples, now)
	for len(m.samples) > 1 && now.at.Sub(m.samples[1].at) >= m.window {
		m.samples = m.samples[1:]
	}
	first := m.samples[0]
	return now.at.Sub(first.at) >= m.window && now.peak-first.peak <= warmGrowthMax*(now.cpu-first.cpu).Seconds()
}
