//go:build linux

package kubeadm

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/kubenodes"
	tc "braid/cmd/tests/testcluster"
)

var enable = flag.Bool("enable", false, "run the tests, which need root and the output of make dist")

const root = "../../../.."

// cluster is three control plane nodes.
type cluster struct {
	*kubenodes.Cluster
	t *testing.T // of the current step
}

func boot(t *testing.T, name string) *cluster {
	if !*enable {
		t.Skip("needs -enable")
	}
	c := &cluster{t: t}
	var err error
	c.Cluster, err = kubenodes.Boot(t.Context(), name, 3)
	tc.Must(c.t, err)
	t.Cleanup(func() { tc.Must(c.t, c.Close()) })
	c.step("programs", func() {
		etcdctl, err := etcdbin.Etcdctl()
		tc.Must(c.t, err)
		c.share(etcdctl, "etcdctl")
		c.share(c.artifact("braid_*_"+runtime.GOARCH+".deb"), "braid.deb")
		c.each("ln -s /shared/etcdctl /usr/local/bin; apt-get install -y /shared/braid.deb")
	})
	return c
}

// step ends the test if it fails. A kept cluster continues with the first step that has not passed.
func (c *cluster) step(name string, run func()) {
	parent := c.t
	parent.Helper()
	err := c.Once("step-"+name, func() error {
		defer func() { c.t = parent }()
		ran := false
		passed := parent.Run(name, func(t *testing.T) {
			c.t, ran = t, true
			defer c.diagnose()
			run()
		})
		if !passed || !ran {
			return fmt.Errorf("step %s did not pass", name)
		}
		return nil
	})
	tc.Must(c.t, err)
}

// diagnose logs the state of the cluster if the step has failed. Any part of the cluster may be down.
func (c *cluster) diagnose() {
	if !c.t.Failed() {
		return
	}
	log := func(m *kubenodes.Machine, script string) {
		out, err := c.try(m, "set +e; exec 2>&1; { "+script+"; } | cut -c -400; true")
		c.t.Logf("%s (%v):\n%s", m.Name, err, out)
	}
	log(c.Hub, "k='kubectl --request-timeout 10s'; $k get nodes,pods -A -o wide; $k events -A --types Warning | tail -n 30")
	for _, m := range c.Nodes {
		log(m, `ps -eo etime,args | grep -E '[0-9] (\S*/)?(etcd|braid|haproxy|kube[a-z-]*)( |$)'
			for unit in kubelet braid backup haproxy ssh; do journalctl -q -n 15 -u $unit; done
			tail -v -n 15 /var/log/pods/kube-system_{etcd,kube-apiserver,kube-controller-manager}-*/*/*.log`)
	}
}

// artifact returns the path of a file that make dist wrote.
func (c *cluster) artifact(pattern string) string {
	c.t.Helper()
	files, err := filepath.Glob(filepath.Join(root, "bin/dist", pattern))
	if len(files) != 1 {
		c.t.Fatalf("want one bin/dist/%s, found %q (%v); run make dist", pattern, files, err)
	}
	return files[0]
}

func (c *cluster) share(file, name string) {
	c.t.Helper()
	data, err := os.ReadFile(file)
	tc.Must(c.t, err)
	tc.Must(c.t, os.WriteFile(filepath.Join(c.Shared, name), data, 0o755))
}

// prelude gives scripts the node's name and address, and a client of the stacked store.
const prelude = `NAME=%s IP=%s; cd /root; pki=/etc/kubernetes/pki/etcd
export ETCDCTL_ENDPOINTS=https://$IP:2379 ETCDCTL_CACERT=$pki/ca.crt ETCDCTL_CERT=$pki/healthcheck-client.crt ETCDCTL_KEY=$pki/healthcheck-client.key
`

func (c *cluster) try(m *kubenodes.Machine, script string) (string, error) {
	out, err := m.Run(c.t.Context(), fmt.Sprintf(prelude, m.Name, m.Addr)+script)
	return strings.TrimSpace(out), err
}

func (c *cluster) run(m *kubenodes.Machine, script string) string {
	c.t.Helper()
	out, err := c.try(m, script)
	tc.Must(c.t, err)
	return out
}

func (c *cluster) each(script string) {
	c.t.Helper()
	for _, m := range c.Nodes {
		c.run(m, script)
	}
}

// await repeats a script until it succeeds and prints want.
func (c *cluster) await(m *kubenodes.Machine, script, want string) {
	c.t.Helper()
	bounds := kubenodes.Bounds
	bounds.Report = time.Minute
	bounds.Eventually(c.t, "a script", func(context.Context) error {
		got, err := c.try(m, script)
		if err == nil && got != want {
			err = fmt.Errorf("%s on %s printed %q, want %q", script, m.Name, got, want)
		}
		return err
	})
}

func (c *cluster) awaitAPI(m *kubenodes.Machine) {
	c.t.Helper()
	c.await(m, "kubectl --server https://$IP:6443 --request-timeout 10s get --raw /readyz", "ok")
}

// awaitMembers waits until the stacked store has exactly these voters, all healthy.
func (c *cluster) awaitMembers(names string) {
	c.t.Helper()
	c.await(c.Nodes[0], `etcdctl endpoint health --cluster >&2; etcdctl member list | awk -F', ' '{print $3 ($6 == "true" ? "(learner)" : "")}' | sort | xargs`, names)
}

func (c *cluster) found(image string) {
	c.step("init", func() { tc.Must(c.t, c.Init(c.t.Context(), image)) })
	for _, m := range c.Nodes[1:] {
		c.step("join-"+m.Name, func() { tc.Must(c.t, m.Join(c.t.Context())) })
	}
	c.step("deploy", func() {
		c.awaitMembers("m1 m2 m3")
		for _, m := range c.Nodes {
			c.awaitAPI(m)
		}
		tc.Must(c.t, c.Apply(c.t.Context(), deployment))
		c.rollOut("first", 3)
	})
}

const deployment = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 0
  strategy: {rollingUpdate: {maxSurge: 100%}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      tolerations: [{key: node.kubernetes.io/unreachable, effect: NoExecute, tolerationSeconds: 1}]
      containers: [{name: web, image: "` + kubenodes.BusyboxImage + `", command: [sleep, inf]}]
`

// rollOut gives the Deployment a new version and size, and waits until it has exactly those pods, all ready.
func (c *cluster) rollOut(version string, replicas int) {
	c.t.Helper()
	// The request may be sent to an API server that has just died.
	c.await(c.Hub, fmt.Sprintf(`kubectl --request-timeout 10s patch deployment web -p '{"spec": {"replicas": %d, "template": {"metadata": {"labels": {"version": %q}}}}}' >&2`, replicas, version), "")
	c.awaitPods(version, replicas)
}

func (c *cluster) awaitPods(version string, replicas int) {
	c.t.Helper()
	c.await(c.Hub, `kubectl --request-timeout 10s get pods -l app=web -o go-template='{{range .items}}{{if not .metadata.deletionTimestamp}}{{.metadata.labels.version}}:{{range .status.conditions}}{{if eq .type "Ready"}}{{.status}}{{end}}{{end}} {{end}}{{end}}'`,
		strings.TrimSpace(strings.Repeat(version+":True ", replicas)))
}

// stopPods stops static pods on the nodes by moving their manifests away.
func (c *cluster) stopPods(nodes []*kubenodes.Machine, names ...string) {
	c.t.Helper()
	for _, m := range nodes {
		c.run(m, "cd /etc/kubernetes/manifests; mv "+strings.Join(names, ".yaml ")+".yaml ..")
	}
	for _, m := range nodes {
		c.await(m, "! pgrep -f '^("+strings.Join(names, "|")+") '", "")
	}
}

func (c *cluster) startPods(nodes []*kubenodes.Machine, names ...string) {
	c.t.Helper()
	for _, m := range nodes {
		c.run(m, "cd /etc/kubernetes; mv "+strings.Join(names, ".yaml ")+".yaml manifests")
	}
}

// block returns the one code block of an operator's page that contains the text.
func (c *cluster) block(page, text string) string {
	c.t.Helper()
	data, err := os.ReadFile(filepath.Join(root, "docs/operations", page))
	tc.Must(c.t, err)
	var found []string
	for i, part := range strings.Split(string(data), "```") {
		if i%2 == 1 && strings.Contains(part, text) {
			indent := part[strings.LastIndex(part, "\n"):]
			_, code, _ := strings.Cut(strings.ReplaceAll(part, indent, "\n"), "\n")
			found = append(found, code)
		}
	}
	if len(found) != 1 {
		c.t.Fatalf("%s has %d code blocks with %q", page, len(found), text)
	}
	return found[0]
}
