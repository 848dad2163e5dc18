package compare

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

const (
	// quotaPeriod is short so that a throttled node resembles a slow machine, not one that pauses.
	quotaPeriod = 20 * time.Millisecond
	// quotaMin, in cores, follows from the kernel's minimum of 1 ms per period.
	quotaMin = float64(time.Millisecond) / float64(quotaPeriod)
)

// cpuQuotas limits processes by moving each into a new child of a cgroup. It changes no setting of
// an existing cgroup.
type cpuQuotas struct {
	parent   string
	cores    float64
	children []string
}

// check reports whether a limited child can be created.
func (q *cpuQuotas) check() error {
	_, err := q.create()
	return errors.Join(err, q.remove())
}

func (q *cpuQuotas) create() (string, error) {
	dir, err := os.MkdirTemp(q.parent, "braid-bench-")
	if err != nil {
		return "", err
	}
	q.children = append(q.children, dir)
	period := strconv.FormatInt(quotaPeriod.Microseconds(), 10)
	quota := strconv.FormatFloat(q.cores*float64(quotaPeriod.Microseconds()), 'f', 0, 64)
	if err = writeControl(dir, "cpu.max", quota+" "+period); errors.Is(err, os.ErrNotExist) {
		err = errors.Join(writeControl(dir, "cpu.cfs_period_us", period), writeControl(dir, "cpu.cfs_quota_us", quota))
	}
	if errors.Is(err, os.ErrNotExist) {
		err = fmt.Errorf("children of %s have no CPU bandwidth controller", q.parent)
	}
	return dir, err
}

func (q *cpuQuotas) limit(pid int) error {
	dir, err := q.create()
	if err != nil {
		return err
	}
	return writeControl(dir, "cgroup.procs", strconv.Itoa(pid))
}

// remove deletes the children. Their processes must have been killed; it waits for their last threads.
func (q *cpuQuotas) remove() (errs error) {
	deadline := time.Now().Add(goneTimeout)
	for _, dir := range q.children {
		err := os.Remove(dir)
		for ; errors.Is(err, syscall.EBUSY) && time.Now().Before(deadline); err = os.Remove(dir) {
			time.Sleep(quotaPeriod)
		}
		errs = errors.Join(errs, err)
	}
	q.children = nil
	return errs
}

// writeControl writes an existing file, so that an ordinary directory cannot pass for a cgroup.
func writeControl(dir, name, value string) error {
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}
