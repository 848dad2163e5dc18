// Package resources finds the memory and CPU that a node may use, and divides the memory among its
// components. It changes no setting of the process.
package resources

import (
	"errors"
	"os"
)

// MinBudgetBytes is the smallest memory budget that a node can keep to.
const MinBudgetBytes = 256 << 20

// Source says where a budget comes from.
type Source string

// The sources, in order of precedence.
const (
	FromFlag    Source = "flag"
	FromCgroup  Source = "cgroup"
	FromMachine Source = "machine"
)

// Budget is the memory of one node.
type Budget struct {
	Bytes  int64
	Source Source
	// Available is the limit of the cgroup or the machine. Bytes may exceed it.
	Available int64
}

// DetectBudget returns the budget for a flag's value, which is unset unless positive. The budget is
// usable even with an error, which says what could not be read.
func DetectBudget(flag int64) (Budget, error) {
	machine, machineErr := machineMemory()
	if machineErr != nil {
		machine = 8 << 30
	}
	cgroup, err := cgroupMemory(os.DirFS("/"))
	return chooseBudget(flag, cgroup, machine), errors.Join(machineErr, err)
}

func chooseBudget(flag int64, cgroup float64, machine int64) Budget {
	// A machine is shared with other programs, and the page cache serves most reads.
	b := Budget{max(machine/4, min(machine/2, 2<<30)), FromMachine, machine}
	if cgroup < float64(machine) {
		b = Budget{int64(cgroup), FromCgroup, int64(cgroup)}
	}
	if flag > 0 {
		b.Bytes, b.Source = flag, FromFlag
	}
	b.Bytes = max(b.Bytes, MinBudgetBytes)
	return b
}
