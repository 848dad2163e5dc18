package resources

import (
	"sync"
	"time"

	"github.com/prometheus/procfs"
)

// busyWindow is long enough for the kernel's CPU times, which it counts in hundredths of a second.
const busyWindow = 500 * time.Millisecond

// BusyMeter tells how short of CPU a node is. It samples only when asked, so an idle node pays nothing.
type BusyMeter struct {
	cpus   float64
	sample func() cpuSample

	mu        sync.Mutex
	sampledAt time.Time
	last      cpuSample
	share     float64
}

// cpuSample holds CPU times since any origin, in seconds. Those of the machine are zero if they are unknown.
type cpuSample struct{ process, machineBusy, machineIdle float64 }

// NewBusyMeter returns a meter for a process that may use so many processors, and whose CPU time used returns.
func NewBusyMeter(cpus float64, used func() time.Duration) *BusyMeter {
	sample := func() cpuSample {
		s := machineTimes()
		s.process = used().Seconds()
		return s
	}
	return &BusyMeter{cpus: cpus, sample: sample, sampledAt: time.Now(), last: sample()}
}

// machineTimes returns zeros where there is no /proc. The process's own use then decides alone.
func machineTimes() cpuSample {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return cpuSample{}
	}
	stat, err := fs.Stat()
	if err != nil {
		return cpuSample{}
	}
	t := stat.CPUTotal
	// Work at a lower priority gives way, and so counts as idle.
	return cpuSample{machineBusy: t.User + t.System + t.IRQ + t.SoftIRQ + t.Steal, machineIdle: t.Idle + t.Iowait + t.Nice}
}

// Share returns the recent use of the node's processors, or of the machine's if that is higher: a store often shares
// its machine with API servers.
func (m *BusyMeter) Share() float64 { return m.shareAt(time.Now()) }

func (m *BusyMeter) shareAt(now time.Time) float64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	elapsed := now.Sub(m.sampledAt)
	if elapsed < busyWindow {
		return m.share
	}
	s := m.sample()
	m.share = (s.process - m.last.process) / elapsed.Seconds() / m.cpus
	busy, idle := s.machineBusy-m.last.machineBusy, s.machineIdle-m.last.machineIdle
	if busy > 0 && idle >= 0 {
		m.share = max(m.share, busy/(busy+idle))
	}
	m.sampledAt, m.last = now, s
	return m.share
}
