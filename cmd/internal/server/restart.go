package server

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
)

// restart replaces the process with a new run that has the same id and arguments, so a repair needs no supervisor.
// Starting again inside the process would not do: goroutines may wait for a failed engine for ever. It returns only
// if it fails.
func restart(p *config.Parsed) error {
	if p.Config.ForceNewCluster {
		return errors.New("--force-new-cluster would take effect again")
	}
	if p.File != "" {
		if info, err := os.Stat(p.File); err != nil || !info.Mode().IsRegular() {
			return fmt.Errorf("%s cannot be read again", p.File)
		}
	}
	if err := datadir.CheckRestart(p.Config.DataDir); err != nil {
		return err
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	return syscall.Exec(program, os.Args, os.Environ())
}
