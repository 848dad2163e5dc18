package compare

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/prometheus/procfs"
	"github.com/prometheus/procfs/blockdevice"
	"golang.org/x/sys/unix"
)

const (
	// stealMax is the share of the machine's CPU time that its host and the other clusters may take during a measurement.
	stealMax = 0.1
	// idleNodeCores is what the heartbeats and timers of a node without load take.
	idleNodeCores = 0.012
	// attemptsMax bounds the repetitions on a host that stays busy.
	attemptsMax = 3
)

// usage is a sample of what a cluster's processes have used since they started.
type usage struct {
	at           time.Time
	nodeCPU      []time.Duration
	cpu          time.Duration // of all nodes
	generatorCPU time.Duration // of this process
	// The memory of all nodes is in MiB. anonymous leaves out file pages.
	rss, anonymous, peakRSS float64
	// machineSeconds is the time of all CPUs. The host and the other clusters took stolenSeconds of it.
	machineSeconds, stolenSeconds float64
	reads                         readCounter
}

// cost is what a cluster used between two samples.
type cost struct {
	took              time.Duration
	nodeCPU           []time.Duration
	cpu, generatorCPU time.Duration
	stolen            float64 // share of the machine's CPU time
	reads             deviceReads
}

func (u usage) since(before usage) cost {
	c := cost{took: u.at.Sub(before.at), cpu: u.cpu - before.cpu, generatorCPU: u.generatorCPU - before.generatorCPU, reads: u.reads.since(before.reads)}
	if all := u.machineSeconds - before.machineSeconds; all > 0 {
		c.stolen = (u.stolenSeconds - before.stolenSeconds) / all
	}
	for i, cpu := range u.nodeCPU {
		c.nodeCPU = append(c.nodeCPU, cpu-before.nodeCPU[i])
	}
	return c
}

// usage reads only /proc, because a saturated node serves its metrics too slowly for a short measurement.
func (s *servers) usage() (usage, error) {
	u := usage{at: time.Now(), reads: s.readCounter()}
	for _, n := range s.state.Nodes {
		if err := u.addNode(n.Process.PID); err != nil {
			return usage{}, fmt.Errorf("failed to inspect the process of %s: %w", n.Name, err)
		}
	}
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return usage{}, err
	}
	stat, err := proc.Stat()
	if err != nil {
		return usage{}, err
	}
	all := stat.CPUTotal // guest time is part of user time
	u.machineSeconds = all.User + all.Nice + all.System + all.Idle + all.Iowait + all.IRQ + all.SoftIRQ + all.Steal
	u.stolenSeconds = all.Steal + s.othersCPU().Seconds()
	u.generatorCPU, err = processCPU(os.Getpid())
	return u, err
}

func (u *usage) addNode(pid int) error {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return err
	}
	status, err := p.NewStatus()
	if err != nil {
		return err
	}
	if status.VmRSS == 0 {
		return errors.New("it has exited")
	}
	u.rss += float64(status.VmRSS) / mib
	u.anonymous += float64(status.RssAnon) / mib
	u.peakRSS += float64(status.VmHWM) / mib
	cpu, err := processCPU(pid)
	u.nodeCPU, u.cpu = append(u.nodeCPU, cpu), u.cpu+cpu
	return err
}

// costOf measures the servers while work runs.
func (s *servers) costOf(work func() error) (cost, error) {
	before, err := s.usage()
	if err != nil {
		return cost{}, err
	}
	if err := work(); err != nil {
		return cost{}, err
	}
	after, err := s.usage()
	return after.since(before), err
}

// processCPU is the user and system time that a process has used.
func processCPU(pid int) (time.Duration, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return 0, err
	}
	stat, err := p.Stat()
	return time.Duration(stat.CPUTime() * float64(time.Second)), err
}

// othersCPU is the CPU time of the other clusters. It omits a node that has failed, which its own turn reports.
func (s *servers) othersCPU() (sum time.Duration) {
	for _, other := range s.others {
		for _, n := range other.state.Nodes {
			if cpu, err := processCPU(n.Process.PID); err == nil {
				sum += cpu
			}
		}
	}
	return sum
}

// othersIdleShare is the share of the machine that the other clusters take without any load.
func (s *servers) othersIdleShare() float64 {
	nodes := 0
	for _, other := range s.others {
		nodes += other.nodes
	}
	return idleNodeCores * float64(nodes) / float64(runtime.NumCPU())
}

// undisturbed repeats a measurement during which too much CPU time was stolen. The last attempt stands.
func undisturbed(note func(string), measure func() (stolen float64, err error)) error {
	for attempt := 1; ; attempt++ {
		stolen, err := measure()
		if err != nil || stolen <= stealMax {
			return err
		}
		if attempt == attemptsMax {
			note(fmt.Sprintf("the host and other clusters took %.0f%% of the CPU in attempt %d; keeping an unreliable result", 100*stolen, attempt))
			return nil
		}
		note(fmt.Sprintf("the host and other clusters took %.0f%% of the CPU; repeating the measurement", 100*stolen))
	}
}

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
	c := readCounter{s.endedReads, time.Now()}
	for _, n := range s.state.Nodes {
		p, err := procfs.NewProc(n.Process.PID)
		if err != nil {
			return readCounter{}
		}
		io, err := p.IO()
		if err != nil {
			return readCounter{}
		}
		c.bytes += int64(io.ReadBytes)
	}
	return c
}

// deviceWritten returns the bytes that all processes have written to the device that holds dir.
func deviceWritten(dir string) (int64, error) {
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return 0, err
	}
	proc, err := blockdevice.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	devices, err := proc.ProcDiskstats()
	if err != nil {
		return 0, err
	}
	for _, d := range devices {
		if unix.Mkdev(d.MajorNumber, d.MinorNumber) == uint64(st.Dev) {
			const sectorBytes = 512 // in these statistics, whatever the device
			return int64(d.WriteSectors) * sectorBytes, nil
		}
	}
	return 0, fmt.Errorf("%s is not on a block device, as with tmpfs or an overlay; choose another --dir", dir)
}
