package main

import (
	"context"
	"errors"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"braid/cmd/internal/tools/bench/delay"
	"braid/cmd/internal/tools/cluster"
)

func TestKilledCompareLeavesNoNode(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{
		"plain":   {"--nodes=1", "--stages=cas"},
		"delayed": {"--nodes=3", "--suite=latency"},
	} {
		t.Run(name, func(t *testing.T) {
			if err := delay.Check(); err != nil && name == "delayed" {
				t.Skip(err)
			}
			dir := t.TempDir()
			cmd := program(t, "real", append([]string{"bench", "compare", "--systems=multi", "--dir=" + dir}, args...)...)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			var nodes []cluster.Node
			errStart := until(ctx, func() (bool, error) {
				dirs, err := filepath.Glob(filepath.Join(dir, "multi-*"))
				if len(dirs) == 0 {
					return false, err
				}
				state, err := cluster.Load(dirs[0])
				if err != nil {
					return false, nil // not written yet
				}
				nodes = state.Nodes
				return !state.Untried, nil
			})
			errKill := cmd.Process.Kill()
			_ = cmd.Wait() // it was killed
			if err := errors.Join(errStart, errKill); err != nil {
				t.Error(err)
			}
			for _, n := range nodes {
				if until(ctx, func() (bool, error) { return !n.Process.Alive(), nil }) != nil {
					t.Errorf("%s still runs; killing it: %v", n.Name, syscall.Kill(n.Process.PID, syscall.SIGKILL))
				}
			}
		})
	}
}
