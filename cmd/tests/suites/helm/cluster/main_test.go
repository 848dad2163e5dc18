//go:build linux

// Package cluster runs the Helm chart on real kubelets. See ../README.md.
package cluster

import (
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/kubenodes"
	tc "braid/cmd/tests/testcluster"
)

var (
	enable   = flag.Bool("enable", false, "run the tests, which need root and install Debian and Kubernetes in the cache")
	released = flag.Bool("released", false, "test the newest release's chart and image in place of this tree's")
)

// version is a chart and the tag of its image.
type version struct{ chart, tag string }

var (
	kube     *kubenodes.Cluster
	current  = version{chart: "../../../../dist/chart"}
	previous = version{tag: "released"}
)

// zones has an entry for each node.
var zones = map[string]string{"m1": "north", "m2": "east", "m3": "south"}

func TestMain(m *testing.M) {
	if flag.Parse(); !*enable {
		log.Print("skipped; needs -enable")
		return
	}
	ctx := context.Background()
	kube = tc.Value(kubenodes.Start(ctx, "helm", len(zones)))(tc.Panic)
	defer func() { tc.Must(tc.Panic, kube.Close()) }()
	source := filepath.Join(kube.Shared, "released")
	previous.chart = filepath.Join(source, "cmd/dist/chart")
	tc.Must(tc.Panic, kube.Once("released-source", func() error {
		releases := tc.Value(etcdbin.Releases())(tc.Panic)
		_, err := kubenodes.Output(exec.Command("bash", "-eo", "pipefail", "-c", `mkdir -p "$0"; git -C "$1" archive "$2" | tar -xC "$0"`,
			source, tc.Value(kubenodes.Repository(ctx))(tc.Panic), releases[len(releases)-1].Commit))
		return err
	}))
	tc.Must(tc.Panic, kube.Once("released-image", func() error {
		binary := filepath.Join(source, "braid")
		tc.Must(tc.Panic, etcdbin.BuildBraid(source, binary))
		return kube.LoadBraid(ctx, binary, "braid:"+previous.tag)
	}))
	// A kept cluster gets a new image when the source changes.
	binary := filepath.Join(kube.Shared, "braid")
	tc.Must(tc.Panic, etcdbin.BuildBraid(tc.Value(kubenodes.Repository(ctx))(tc.Panic), binary))
	current.tag = fmt.Sprintf("build-%.6x", sha256.Sum256(tc.Value(os.ReadFile(binary))(tc.Panic)))
	tc.Must(tc.Panic, kube.Once(current.tag, func() error { return kube.LoadBraid(ctx, binary, "braid:"+current.tag) }))
	for node, zone := range zones {
		tc.Value(kube.Kubectl(ctx, "label", "--overwrite", "node", node, "topology.kubernetes.io/zone="+zone))(tc.Panic)
	}
	if *released {
		current = previous
	}
	m.Run()
}
