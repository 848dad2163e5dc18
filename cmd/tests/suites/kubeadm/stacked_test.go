//go:build linux

package kubeadm

import (
	"runtime"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// TestImage runs Braid's image where kubeadm would run etcd's.
func TestImage(t *testing.T) {
	c := boot(t, "image")
	m1, m3 := c.Nodes[0], c.Nodes[2]
	c.step("load", func() {
		tc.Must(c.t, c.Load(c.t.Context(), c.artifact("braid-*-linux-"+runtime.GOARCH+".etcd-image.tar")))
	})
	c.found(c.run(m1, "ctr -n k8s.io images list -q | grep ^localhost/braid/etcd:"))

	c.step("kill", func() {
		// Only Braid answers this. The first node founded the groups, and has led the controllers.
		c.t.Log(c.run(m1, "braid store list"))
		tc.Must(c.t, m1.Kill(c.t.Context()))
		c.rollOut("during", 5)
		tc.Must(c.t, m1.Boot(c.t.Context()))
		c.rollOut("after", 2)
		c.awaitMembers("m1 m2 m3")
		c.awaitAPI(m1)
		c.await(m1, "kubectl --server https://$IP:6443 get deployment web -o jsonpath={.status.readyReplicas}", "2")
	})

	c.step("renew", func() {
		const served = `openssl s_client -connect $IP:$port -cert $pki/peer.crt -key $pki/peer.key </dev/null | openssl x509 -noout -serial || true`
		for _, m := range c.Nodes {
			before := c.run(m, "pgrep -x etcd; openssl x509 -noout -serial -in $pki/server.crt")
			c.run(m, "kubeadm certs renew all")
			pid, serial, _ := strings.Cut(before, "\n")
			for port, file := range map[string]string{"2379": "server", "2380": "peer"} {
				renewed := c.run(m, "openssl x509 -noout -serial -in $pki/"+file+".crt")
				if renewed == serial {
					c.t.Fatalf("kubeadm did not renew the certificate on %s", m.Name)
				}
				c.await(m, "port="+port+"; "+served, renewed)
			}
			if now := c.run(m, "pgrep -x etcd"); now != pid {
				c.t.Errorf("the store on %s restarted", m.Name)
			}
		}
		c.awaitMembers("m1 m2 m3")
	})

	restore(c)

	c.step("reset", func() {
		// kubeadm only warns if it fails to remove the member.
		out := c.run(m3, "kubeadm reset --force 2>&1")
		c.t.Log(out)
		if strings.Contains(strings.ToLower(out), "failed to remove etcd member") {
			c.t.Error("kubeadm did not see the removal succeed")
		}
		c.awaitMembers("m1 m2")
		c.await(c.Hub, "kubectl delete node m3 --ignore-not-found >&2", "")
		c.rollOut("reset", 2)
	})

	// kubeadm reset emptied the data directory while the member ran, and kubeadm join requires it to be empty.
	c.step("rejoin", func() {
		tc.Must(c.t, m3.Join(c.t.Context()))
		c.awaitMembers("m1 m2 m3")
		c.awaitAPI(m3)
	})
}

// restore follows the point-in-time runbook to undo the deletion of the Deployment.
func restore(c *cluster) {
	const page = "point-in-time.md"
	m1 := c.Nodes[0]
	controlPlane := []string{"kube-apiserver", "kube-controller-manager", "kube-scheduler"}
	generate, backup, _ := strings.Cut(strings.ReplaceAll(c.block(page, "--generate-key"), "http://", "https://"), "\n")
	start := func(flags string) {
		tc.Must(c.t, m1.WriteFile(c.t.Context(), "/root/backup.sh", "exec "+strings.TrimSpace(backup)+flags))
		c.run(m1, "systemd-run --collect --unit backup --same-dir -E ETCDCTL_CACERT -E ETCDCTL_CERT -E ETCDCTL_KEY bash backup.sh")
	}
	list := c.block(page, "main --list")

	c.step("backup", func() {
		c.each("mkdir -p /shared/backups; ln -sfn /shared/backups /backups")
		c.run(m1, generate+"\ncp backup.key /shared")
		start("")
		c.await(m1, "{ "+list+"} | grep -c 'KiB$\\|MiB$'", "1") // the first full backup
		c.run(c.Hub, "kubectl create configmap before -o jsonpath={.metadata.resourceVersion} > /shared/target")
		c.run(c.Hub, "kubectl delete deployment web; kubectl create configmap after")
		c.await(c.Hub, "kubectl get pods -l app=web -o name", "")
	})

	c.step("restore", func() {
		c.stopPods(c.Nodes, controlPlane...)
		c.stopPods(c.Nodes, "etcd")
		c.run(m1, "systemctl stop backup")
		c.t.Log(c.run(m1, list))
		c.each("cp /shared/backup.key .; mv /var/lib/etcd /var/lib/etcd.old\n" + strings.NewReplacer(
			"--to-time 2026-03-01T14:30:00Z", "--to-revision $(cat /shared/target)", "/var/lib/braid/data", "/var/lib/etcd", "--name m1", "--name $NAME",
			"m1=http", "m1=https", "m2=http", "m2=https", "m3=http", "m3=https").Replace(c.block(page, "--name m1 --initial-cluster-token restored")))
		c.startPods(c.Nodes, "etcd")
		c.awaitMembers("m1 m2 m3")
		c.startPods(c.Nodes, controlPlane...)
		start(" --new-timeline")
	})

	c.step("restored", func() {
		for _, m := range c.Nodes {
			c.awaitAPI(m)
		}
		c.await(c.Hub, "kubectl get configmap before after --ignore-not-found -o name", "configmap/before")
		// The kubelets were not restarted, and had removed these pods.
		c.await(c.Hub, "for pod in $(kubectl get pods -l app=web -o name); do kubectl exec $pod -- echo up; done | xargs", "up up")
		c.rollOut("restored", 3)
		c.run(m1, "systemctl is-active backup\n"+c.block(page, "main --verify")+"systemctl stop backup")
	})
}
