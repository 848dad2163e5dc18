package resources

import (
	"io/fs"
	"os"
	"runtime"
	"sync"
	"time"
)

// quotaMaxAge is how long a CPU quota is used before it is read again. A pod can be resized while it runs.
const quotaMaxAge = time.Second

// CPUs returns a function that says how many cores the process can keep busy now. It is safe for concurrent use, and
// usable even with an error. GOMAXPROCS alone is not enough: Go rounds a cgroup's quota up, to at least two.
func CPUs() (func() float64, error) {
	q, err := newCPUQuota(os.DirFS("/"), time.Now())
	return func() float64 {
		return min(q.at(time.Now()), float64(runtime.GOMAXPROCS(0)), float64(runtime.NumCPU()))
	}, err
}

// cpuQuota follows the quota of the process's cgroup.
type cpuQuota struct {
	root fs.FS

	mu    sync.Mutex
	cores float64
	read  time.Time
}

func newCPUQuota(root fs.FS, now time.Time) (*cpuQuota, error) {
	cores, err := cgroupCPUs(root)
	return &cpuQuota{root: root, cores: cores, read: now}, err
}

// at keeps the last quota while the files cannot be read, as when the process is out of descriptors.
func (q *cpuQuota) at(now time.Time) float64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if now.Sub(q.read) < quotaMaxAge {
		return q.cores
	}
	q.read = now
	if cores, err := cgroupCPUs(q.root); err == nil {
		q.cores = cores
	}
	return q.cores
}
