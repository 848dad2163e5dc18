package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"braid/cmd/tests/kube"
)

// build builds the programs that -programs does not supply, and returns options that name their directory. It runs
// before the cluster starts, whose region boundaries expect the load to begin soon.
func build(ctx context.Context, o options, programs []string) (options, error) {
	given := o.programs != ""
	for _, name := range programs {
		if given && strings.HasPrefix(name, "kube-") {
			if _, err := os.Stat(filepath.Join(o.programs, name)); err != nil {
				return o, fmt.Errorf("-programs: %w", err)
			}
			continue
		}
		cmd := exec.CommandContext(ctx, o.suites, "build", name)
		cmd.Stderr = os.Stderr
		dir, err := cmd.Output()
		if err != nil {
			return o, fmt.Errorf("failed to build %s: %w", name, err)
		}
		if !given {
			o.programs = strings.TrimSpace(string(dir))
		}
	}
	return o, nil
}

// urls writes client addresses as --etcd-servers takes them.
func urls(endpoints []string) string {
	var all []string
	for _, e := range endpoints {
		all = append(all, "http://"+e)
	}
	return strings.Join(all, ",")
}

// startAPI runs a kube-apiserver on the store and waits until it is ready.
func startAPI(ctx context.Context, o options, endpoints []string, env ...string) (*kube.ControlPlane, error) {
	return kube.Start(ctx, kube.Config{
		Programs: o.programs, Dir: filepath.Join(o.dir, "control"), Servers: urls(endpoints), Env: env,
		Args: []string{"--etcd-compaction-interval=20s"},
	})
}
