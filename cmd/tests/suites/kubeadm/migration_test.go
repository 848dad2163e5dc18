//go:build linux

package kubeadm

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/kubenodes"
	tc "braid/cmd/tests/testcluster"
)

// TestMigration runs the code blocks of the migration runbook, from stacked etcd to the package and back.
func TestMigration(t *testing.T) {
	const image = "localhost/kubernetes/etcd:" + etcdbin.Version
	c := boot(t, "migration")
	m1 := c.Nodes[0]
	block := func(text string) string { return c.block("migration.md", text) }
	pointAPIServer := func(m *kubenodes.Machine, store string) {
		c.run(m, block("--etcd-servers=https://"+store))
		c.await(m, "pgrep -cf '^kube-apiserver .*--etcd-servers=https://"+store+"'", "1")
		c.awaitAPI(m)
	}
	c.step("load", func() {
		etcd, err := etcdbin.Etcd()
		tc.Must(c.t, err)
		tc.Must(c.t, c.LoadEtcd(c.t.Context(), etcd, image))
		_, err = kubenodes.Output(exec.CommandContext(c.t.Context(), "go", "build", "-o", filepath.Join(c.Shared, "etcdutl"), "go.etcd.io/etcd/etcdutl/v3"))
		tc.Must(c.t, err)
		c.run(m1, "ssh-keygen -q -t ed25519 -N '' -f /shared/id_ed25519")
		c.each(`ln -s /shared/etcdutl /usr/local/bin; install -D -m 600 -t .ssh /shared/id_ed25519; cp /shared/id_ed25519.pub .ssh/authorized_keys
			echo "10.0.0.* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" > .ssh/known_hosts`)
	})
	c.found(image)

	c.step("proxy", func() {
		for _, m := range c.Nodes {
			tc.Must(c.t, m.WriteFile(c.t.Context(), "/etc/haproxy/haproxy.cfg", strings.Replace(block("frontend store"), "10.0.0.9:2379", "127.0.0.1:2378", 1)))
			tc.Must(c.t, m.WriteFile(c.t.Context(), "/usr/local/sbin/switch-store", block("usage: switch-store")))
			c.run(m, block("chmod +x"))
			pointAPIServer(m, "127.0.0.1:2378")
		}
		tc.Must(c.t, m1.WriteFile(c.t.Context(), "/root/stacked-section", c.replaceEtcdSection(block("external:"))))
		if n := c.run(m1, managedCertificates); n != "0" {
			c.t.Errorf("kubeadm still manages %s of the store's certificates", n)
		}
	})

	cutOver := block("xargs -P 3")
	client, _, _ := strings.Cut(cutOver, "all=")
	c.step("standby", func() {
		c.each(strings.Replace(block("ETCD_STANDBY_OF"), "NAME=m1 IP=10.0.0.1\n", "", 1))
		c.await(m1, client+"braid standby status | grep -ow following | sort -u", "following")
	})

	c.step("cut-over", func() {
		pids := func() (all string) {
			for _, m := range c.Nodes {
				all += c.run(m, "pgrep -f '^(etcd|kube-apiserver|kube-controller-manager|kube-scheduler) ' | xargs") + "; "
			}
			return all
		}
		before := pids()
		c.t.Log(c.run(m1, "exec 2>&1\n"+strings.Replace(cutOver, "--fence-timeout", "--yes --fence-timeout", 1)))
		c.rollOut("braid", 4)
		if after := pids(); after != before {
			c.t.Errorf("the control plane's processes changed from %s to %s", before, after)
		}
	})

	c.step("stop-etcd", func() {
		c.each("mv /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/etcd.yaml.fenced")
		for _, m := range c.Nodes {
			c.await(m, "! pgrep -x etcd", "")
			before := c.run(m, "cat /etc/braid/server.crt")
			if c.run(m, "{ "+block("stacked.yaml")+"} >&2; cat /etc/braid/server.crt") == before {
				c.t.Errorf("the certificate on %s was not renewed", m.Name)
			}
		}
		c.stopPods(c.Nodes, "kube-apiserver")
		c.startPods(c.Nodes, "kube-apiserver")
		for _, m := range c.Nodes {
			c.awaitAPI(m)
		}
		c.rollOut("renewed", 2)
		c.run(c.Hub, "kubectl create configmap written-to-braid")
	})

	c.step("way-back", func() {
		https := strings.NewReplacer("--name m1", "--name $NAME", "urls http://10.0.0.1", "urls https://$IP", "http://", "https://")
		c.each("systemctl stop haproxy")
		c.run(m1, https.Replace(block("snapshot save"))+"cp braid.db /shared")
		c.each("systemctl disable --now braid; mv /var/lib/braid/data /var/lib/braid/data.old; cp /shared/braid.db .\n" +
			https.Replace(block("etcdutl snapshot restore")) + "mv /etc/kubernetes/etcd.yaml.fenced /etc/kubernetes/manifests/etcd.yaml")
		c.awaitMembers("m1 m2 m3")
		c.each(block("systemctl start haproxy"))
		c.await(c.Hub, "kubectl --request-timeout 10s get configmap written-to-braid -o name", "configmap/written-to-braid")
	})

	c.step("stacked-again", func() {
		for _, m := range c.Nodes {
			c.awaitAPI(m)
		}
		c.replaceEtcdSection(c.run(m1, "cat stacked-section") + "\n")
		c.await(m1, managedCertificates, "4")
		for _, m := range c.Nodes {
			pointAPIServer(m, "127.0.0.1:2379")
		}
		c.each("systemctl disable --now haproxy")
		c.rollOut("back", 3)
	})
}

// managedCertificates counts the store's certificates that kubeadm would renew.
const managedCertificates = `kubeadm certs check-expiration | awk '/^(etcd-(server|peer|healthcheck-client)|apiserver-etcd-client) / {n++} END {print n + 0}'`

// replaceEtcdSection edits kubeadm's ClusterConfiguration, and returns the old section.
func (c *cluster) replaceEtcdSection(section string) (old string) {
	c.t.Helper()
	m1 := c.Nodes[0]
	// The hub's balancer cuts the connections to an API server that fails a health check.
	const kubectl = "kubectl --server https://$IP:6443 -n kube-system "
	config := c.run(m1, kubectl+"get configmap kubeadm-config -o jsonpath={.data.ClusterConfiguration}")
	if old = regexp.MustCompile(`(?m)^etcd:\n(  .*\n)+`).FindString(config); old == "" {
		c.t.Fatalf("the configuration has no etcd section:\n%s", config)
	}
	tc.Must(c.t, m1.WriteFile(c.t.Context(), "/root/ClusterConfiguration", strings.Replace(config, old, section, 1)))
	c.run(m1, kubectl+"create configmap kubeadm-config --from-file ClusterConfiguration --dry-run=client -o yaml | "+kubectl+"replace -f -")
	return old
}
