//go:build linux

package kubeadm

import (
	"runtime"
	"strings"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/kubenodes"
	tc "braid/cmd/tests/testcluster"
)

const (
	// previousImage has a tag below that of any build, because kubeadm ignores one that is not higher.
	previousImage = "localhost/braid/etcd:0.0.1"

	// upgradeFlags leave out what the nodes cannot offer: their pause image never exits, their CoreDNS has no version
	// that kubeadm knows, and the host is not theirs.
	upgradeFlags = " --skip-phases=addon/coredns --ignore-preflight-errors=CreateJob,CoreDNSUnsupportedPlugins,CoreDNSMigration,SystemVerification"
)

// TestUpgrade follows the manual from the image of the previous release to this build's.
func TestUpgrade(t *testing.T) {
	const page = "kubernetes.md"
	c := boot(t, "upgrade")
	m1 := c.Nodes[0]
	c.step("load", func() {
		released := tc.Value(tc.Value(etcdbin.FindRelease(etcdbin.Previous))(c.t).Binary())(c.t)
		tc.Must(c.t, c.LoadEtcd(c.t.Context(), released, previousImage))
		tc.Must(c.t, c.Load(c.t.Context(), c.artifact("braid-*-linux-"+runtime.GOARCH+".etcd-image.tar")))
	})
	c.found(previousImage)

	version := c.run(m1, "braid --version | sed -n 's/^braid Version: //p'")
	setTag := func(tag string) {
		c.run(m1, `export KUBE_EDITOR="sed -i '/imageRepository: localhost.braid/{n;s/imageTag: .*/imageTag: `+tag+`/}'"`+"\n"+c.block(page, "edit configmap"))
	}
	commands := strings.Split(c.block(page, "kubeadm upgrade apply"), "\n")
	apply, _, _ := strings.Cut(strings.Replace(commands[0], "KUBERNETES_VERSION", "v"+kubenodes.KubernetesVersion+" --yes", 1), "#")
	node, _, _ := strings.Cut(commands[1], "#")

	c.step("tag", func() { setTag(version) })

	for _, m := range c.Nodes {
		c.step("upgrade-"+m.Name, func() {
			command := node
			if m == m1 {
				command = apply
			}
			c.t.Log(tc.Value(c.tryUpgrade(m, command))(c.t))
			c.await(m, `/proc/$(pgrep -x etcd)/exe --version | sed -n 's/^braid Version: //p'`, version)
			c.awaitAPI(m)
		})
	}

	c.step("upgraded", func() {
		c.awaitMembers("m1 m2 m3")
		c.awaitPods("first", 3)
		c.rollOut("upgraded", 2)
	})
}

// tryUpgrade runs a command of kubeadm upgrade. As the manual says, it repeats one whose copy met a deleted file.
func (c *cluster) tryUpgrade(m *kubenodes.Machine, command string) (out string, err error) {
	const attempts = 3
	for range attempts {
		out, err = c.try(m, command+upgradeFlags+" 2>&1")
		if !strings.Contains(out, "failed to back up etcd data") || !strings.Contains(out, "No such file") {
			break
		}
		c.t.Log(out)
	}
	return out, err
}
