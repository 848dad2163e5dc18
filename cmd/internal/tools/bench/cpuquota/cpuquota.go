// Package cpuquota limits the CPU time of processes by starting each in a new child of a cgroup (v1 or v2). It changes
// no setting of an existing cgroup.
//
// The cmd/tests module compiles this file through a symbolic link, so it may import only the standard library.
package cpuquota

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
	// period is short so that a throttled node resembles a slow machine, not one that pauses.
	period = 20 * time.Millisecond
	// Min, in cores, follows from the kernel's minimum of 1 ms per period.
	Min = float64(time.Millisecond) / float64(period)

	removeTimeout = 30 * time.Second
)

// Quotas is a set of cgroups with the same quota. One goroutine at a time uses it.
type Quotas struct {
	Parent   string // directory of a cgroup
	Cores    float64
	children []string
}

// Check reports whether a limited child can be created. The set must be empty.
func (q *Quotas) Check() error {
	_, err := q.Wrap()
	return errors.Join(err, q.Remove())
}

// Wrap creates a child, and returns a command that enters it and replaces itself by its arguments.
func (q *Quotas) Wrap() ([]string, error) {
	dir, err := os.MkdirTemp(q.Parent, "braid-bench-")
	if err != nil {
		return nil, err
	}
	q.children = append(q.children, dir)
	if err = q.set(dir, true); errors.Is(err, os.ErrNotExist) {
		err = fmt.Errorf("children of %s have no CPU bandwidth controller", q.Parent)
	}
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, dir}, err
}

// Enforce lifts the quota of all children, or applies it again.
func (q *Quotas) Enforce(on bool) (errs error) {
	for _, dir := range q.children {
		errs = errors.Join(errs, q.set(dir, on))
	}
	return errs
}

func (q *Quotas) set(dir string, on bool) error {
	every := strconv.FormatInt(period.Microseconds(), 10)
	v1, v2 := "-1", "max"
	if on {
		v1 = strconv.FormatFloat(q.Cores*float64(period.Microseconds()), 'f', 0, 64)
		v2 = v1
	}
	err := writeControl(dir, "cpu.max", v2+" "+every)
	if errors.Is(err, os.ErrNotExist) {
		err = errors.Join(writeControl(dir, "cpu.cfs_period_us", every), writeControl(dir, "cpu.cfs_quota_us", v1))
	}
	return err
}

// Remove deletes the children. Their processes must have been killed; it waits for their last threads.
func (q *Quotas) Remove() (errs error) {
	deadline := time.Now().Add(removeTimeout)
	for _, dir := range q.children {
		err := os.Remove(dir)
		for ; errors.Is(err, syscall.EBUSY) && time.Now().Before(deadline); err = os.Remove(dir) {
			time.Sleep(period)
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
