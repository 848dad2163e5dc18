package compare

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// significantReads is in bytes per second. That is some hundreds of waits for the device.
const significantReads = 2 * mib

// readCounter is a sample of the bytes that a cluster has read from the device. It is zero if they are unknown.
type readCounter struct {
	bytes int64
	at    time.Time
}

// deviceReads is the difference of two samples. It is zero if one was unknown.
type deviceReads struct {
	bytes int64
	took  time.Duration
}

func (c readCounter) since(before readCounter) deviceReads {
	if c.at.IsZero() || before.at.IsZero() || c.bytes < before.bytes {
		return deviceReads{}
	}
	return deviceReads{c.bytes - before.bytes, c.at.Sub(before.at)}
}

// readCounter includes the faults of mapped files, and the processes before a restart. Not every kernel has the count.
func (s *servers) readCounter() readCounter {
	if s.state == nil {
		return readCounter{}
	}
	c := readCounter{s.endedReads, time.Now()}
	for _, n := range s.state.Nodes {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.Process.PID))
		_, rest, _ := strings.Cut(string(text), "\nread_bytes:")
		var bytes int64
		if _, errScan := fmt.Sscan(rest, &bytes); err != nil || errScan != nil {
			return readCounter{}
		}
		c.bytes += bytes
	}
	return c
}

// addReads records the reads of a system's last value.
func (r *Row) addReads(system string, reads deviceReads) {
	if reads.took == 0 {
		return
	}
	if r.DeviceReadBytes == nil {
		r.DeviceReadBytes = map[string][]*int64{}
	}
	earlier := make([]*int64, len(r.Values[system])-1)
	copy(earlier, r.DeviceReadBytes[system])
	r.DeviceReadBytes[system] = append(earlier, &reads.bytes)
	if float64(reads.bytes) >= significantReads*max(reads.took.Seconds(), 1) && !slices.Contains(r.ReadFromDevice, system) {
		r.ReadFromDevice = append(r.ReadFromDevice, system)
	}
}
