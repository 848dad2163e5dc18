package main

import (
	"path/filepath"
	"slices"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// TestInputs uses the repository's own table and files.
func TestInputs(t *testing.T) {
	r := newRunner("../../..", nil)
	steps := tc.Value(readTier(filepath.Join(r.root, tableFile), release))(t)
	for name, files := range map[string]struct{ affect, doNot []string }{
		"membership": {
			affect: []string{"region/region.go", "go.sum", ".ci/released", "cmd/dist/go", "cmd/tests/go.mod", "cmd/tests/suites/membership/new_test.go",
				"cmd/tests/testcluster/cluster.go", "cmd/tests/proc/proc.go", "cmd/tests/etcdbin/released.go", "docs/operations/upgrade.md"},
			doNot: []string{"region/region_test.go", "cmd/internal/testonly/sim/world.go", "Makefile", "cmd/tests/suites/pitr/pitr_test.go",
				"cmd/tests/proc/proc_test.go", "cmd/tests/patroni/patroni.go", "cmd/tests/tiers/run.go", "docs/operations/grow.md", "README.md"},
		},
		"etcd-e2e": { // a script that make starts
			affect: []string{"Makefile", needsFile, "cmd/tests/suites/etcdsuites/e2e", "cmd/tests/suites/etcdsuites/README.md", "gateway/kv.go"},
			doNot:  []string{"cmd/tests/suites/helm/render_test.go", "cmd/tests/suites/helm/README.md"},
		},
		"rollout": {affect: []string{"cmd/dist/chart/values.yaml", "cmd/tests/suites/kubernetes/run"}},
		"pitr":    {affect: []string{"cmd/internal/backup/objstore/s3server_test.go"}}, // a suite runs it
		"sim": {
			affect: []string{"region/region.go", "cmd/internal/testonly/sim/world.go", "cmd/internal/testonly/sim/sim_test.go"},
			doNot:  []string{"cmd/tests/go.mod", "cmd/tests/proc/proc.go", "docs/operations/upgrade.md"},
		},
	} {
		i := slices.IndexFunc(steps, func(s step) bool { return s.Name == name })
		if i < 0 {
			t.Fatalf("there is no step %s", name)
		}
		in := tc.Value(r.inputsOf(steps[i]))(t)
		for _, file := range slices.Concat(files.affect, files.doNot) {
			if want := slices.Contains(files.affect, file); in.affectedBy(file) != want {
				t.Errorf("%s depends on %s: got %t", name, file, !want)
			}
		}
	}
}
