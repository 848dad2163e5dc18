//go:build !linux

package cluster

import "syscall"

// dieWithThread does nothing: the system has no signal for the death of a parent.
func dieWithThread(*syscall.SysProcAttr) {}
