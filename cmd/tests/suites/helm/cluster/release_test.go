//go:build linux

package cluster

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/kubenodes"
	tc "braid/cmd/tests/testcluster"
)

// release is the chart under the name braid, in a namespace of its own.
type release struct {
	t         *testing.T
	namespace string
	dir       string // holds its volumes and certificates
	volumes   int
	secure    bool
}

const timeout = "--timeout=10m"

func newRelease(t *testing.T) *release {
	r := &release{t: t, namespace: "test-" + strings.ToLower(rand.Text()[:6])}
	r.dir = filepath.Join(kube.Shared, r.namespace)
	tc.Must(t, os.Mkdir(r.dir, 0o755))
	r.apply(fmt.Sprintf(`{apiVersion: v1, kind: Namespace, metadata: {name: %s, labels: {pod-security.kubernetes.io/enforce: restricted}}}`, r.namespace))
	t.Log("namespace", r.namespace)
	t.Cleanup(func() {
		if t.Failed() {
			r.describe()
			if os.Getenv("KUBENODES_KEEP") != "" {
				return
			}
		}
		if _, err := kube.Kubectl(context.Background(), "delete", "namespace", r.namespace, "--wait=false"); err != nil {
			t.Error(err)
		}
	})
	return r
}

// describe logs what may explain a failure.
func (r *release) describe() {
	const logs = " --all-containers --prefix --ignore-errors --max-log-requests=20"
	for _, command := range []string{
		"get pods,pvc,jobs,statefulsets,endpointslices -owide",
		"events --types=Warning",
		"logs --selector=app.kubernetes.io/name=braid --tail=40" + logs,
		"logs --selector=app.kubernetes.io/name=braid --tail=10 --previous" + logs,
		"logs braid-rescue",
		"get pods -owide -n kube-system",
		"logs --selector=k8s-app --tail=10 -n kube-system" + logs,
	} {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		out, err := kube.Kubectl(ctx, strings.Fields("-n "+r.namespace+" "+command)...)
		cancel()
		if err != nil {
			out = err.Error()
		}
		r.t.Logf("kubectl %s\n%s", command, out)
	}
}

// step logs the time too, to which the pods' logs can be matched.
func (r *release) step(what ...any) {
	r.t.Helper()
	r.t.Log(append([]any{time.Now().UTC().Format(time.TimeOnly)}, what...)...)
}

func (r *release) ok(out string, err error) string {
	r.t.Helper()
	tc.Must(r.t, err)
	return out
}

func (r *release) try(program string, args ...string) (string, error) {
	return kubenodes.Output(kube.Command(r.t.Context(), program, append([]string{"--namespace", r.namespace}, args...)...))
}

func (r *release) kubectl(args ...string) string {
	r.t.Helper()
	return r.ok(r.try("kubectl", args...))
}

func (r *release) apply(manifest string, args ...string) {
	r.t.Helper()
	cmd := kube.Command(r.t.Context(), "kubectl", append([]string{"apply", "-n", r.namespace, "-f", "-"}, args...)...)
	cmd.Stdin = strings.NewReader("---\n" + manifest)
	r.ok(kubenodes.Output(cmd))
}

func (r *release) helm(args ...string) string {
	r.t.Helper()
	r.step("helm", args)
	return r.ok(r.try("helm", append(args, timeout)...))
}

// values fit the pods of several tests on small nodes, and keep a busy host from causing elections.
func (r *release) values(v version, extraArgs ...string) string {
	extraArgs = append(extraArgs, "--election-timeout=5000", "--heartbeat-interval=500", "--bcrypt-cost=4")
	return "--set=image.repository=braid,image.pullPolicy=Never,image.tag=" + v.tag + ",persistence.storageClass=" + r.namespace +
		",resources.requests.cpu=200m,resources.requests.memory=64Mi,resources.limits.memory=512Mi,extraArgs={" + strings.Join(extraArgs, ",") + "}"
}

func (r *release) upgrade(values string) string {
	r.t.Helper()
	return r.helm("upgrade", "braid", current.chart, "--reuse-values", "--set", values)
}

// provision adds empty volumes that belong to root. Every node reaches them, and each is bound once.
func (r *release) provision(n int) {
	r.t.Helper()
	var manifest string
	for range n {
		r.volumes++
		name := fmt.Sprint(r.namespace, "-", r.volumes)
		tc.Must(r.t, os.Mkdir(filepath.Join(r.dir, name), 0o700))
		manifest += fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s}, spec: {storageClassName: %s, local: {path: %s/%[2]s/%[1]s},
  capacity: {storage: 20Gi}, accessModes: [ReadWriteOnce],
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}
---
`, name, r.namespace, kubenodes.SharedMount)
	}
	r.apply(manifest)
}

func (r *release) claim(name string) {
	r.t.Helper()
	r.apply(fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s},
  spec: {storageClassName: %s, accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Gi}}}}`, name, r.namespace))
}

// issue puts a new certificate for the members in the Secret "tls". The first call also makes the CA and root's.
func (r *release) issue() {
	r.t.Helper()
	request := func(name string, args ...string) {
		cmd := exec.Command("openssl", append([]string{"req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
			"-subj", "/CN=" + name, "-keyout", name + ".key", "-out", name + ".crt"}, args...)...)
		cmd.Dir = r.dir
		r.ok(kubenodes.Output(cmd))
	}
	signed := []string{"-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"}
	if !r.secure {
		r.secure = true
		request("ca")
		request("root", signed...)
	}
	request("tls", append(signed, "-addext", "subjectAltName=DNS:braid,DNS:*.braid-peers."+r.namespace+".svc")...)
	r.copySecret(r)
}

func (r *release) copySecret(to *release) {
	r.t.Helper()
	to.apply(to.kubectl("create", "secret", "generic", "tls", "--dry-run=client", "-oyaml",
		"--from-file="+r.dir+"/tls.crt", "--from-file="+r.dir+"/tls.key", "--from-file="+r.dir+"/ca.crt"))
}

func (r *release) exec(pod string, args ...string) (string, error) {
	return r.try("kubectl", append([]string{"exec", pod, "--", "braid"}, args...)...)
}

// settle waits until n pods are rolled out, and their members are the cluster's only ones. It returns their ids by name.
func (r *release) settle(n int) (ids map[string]uint64) {
	r.t.Helper()
	r.kubectl("rollout", "status", "statefulset/braid", timeout)
	kubenodes.Bounds.Eventually(r.t, fmt.Sprint(n, " voters"), func(context.Context) error {
		out, err := r.exec("braid-0", "store", "list", "-o", "json")
		if err != nil {
			return err
		}
		var list struct {
			Stores []struct {
				ID          uint64
				Name, State string
				Alive       bool
			}
		}
		tc.Must(r.t, json.Unmarshal([]byte(out), &list))
		ids = map[string]uint64{}
		for _, s := range list.Stores {
			if s.State == "voter" && s.Alive {
				ids[s.Name] = s.ID
			}
		}
		ready := strings.Count(r.members(`{.status.conditions[?(@.type=="Ready")].status}`), "True")
		if len(ids) != n || len(list.Stores) != n || ready != n {
			return fmt.Errorf("%d pods are ready; stores: %s", ready, out)
		}
		return nil
	})
	r.step(n, "members are ready")
	return ids
}

const memberPods = "--selector=app.kubernetes.io/component=member"

// members prints a line for each member's pod.
func (r *release) members(jsonPath string) string {
	r.t.Helper()
	return r.kubectl("get", "pods", memberPods, `-ojsonpath={range .items[*]}`+jsonPath+`{"\n"}{end}`)
}

// containers returns the ids of the containers of pods, which change with every restart.
func (r *release) containers(pods ...string) string {
	r.t.Helper()
	return r.kubectl(append([]string{"get", "pod", "--no-headers", "-ocustom-columns=:.status.containerStatuses[0].containerID,:.metadata.deletionTimestamp"}, pods...)...)
}

// loseVolumes follows the manual.
func (r *release) loseVolumes(pods ...string) {
	r.t.Helper()
	for _, name := range pods {
		r.kubectl("delete", "pvc", "data-"+name, "--wait=false")
	}
	r.kubectl(append([]string{"delete", "pod"}, pods...)...)
}

// awaitOutput repeats a kubectl command until it prints text.
func (r *release) awaitOutput(text string, args ...string) {
	r.t.Helper()
	kubenodes.Bounds.Eventually(r.t, text, func(context.Context) error {
		out, err := r.try("kubectl", args...)
		if err == nil && !strings.Contains(out, text) {
			err = fmt.Errorf("kubectl %s printed %s", args, out)
		}
		return err
	})
}

// awaitZones waits until the scheduler knows each member by the zone of its node, and checks that all zones are used.
func (r *release) awaitZones(ids map[string]uint64) {
	r.t.Helper()
	want, used := map[uint64]string{}, map[string]bool{}
	for line := range strings.Lines(r.members("{.metadata.name} {.spec.nodeName}")) {
		pod, node, _ := strings.Cut(strings.TrimSpace(line), " ")
		want[ids[pod]], used[node] = zones[node], true
	}
	if len(used) != len(zones) {
		r.t.Errorf("the members are in the zones %v", want)
	}
	kubenodes.Bounds.Eventually(r.t, "zones", func(context.Context) error {
		out, err := r.exec("braid-0", "scheduler", "status", "-o", "json")
		if err != nil {
			return err
		}
		var status struct {
			Stores []struct {
				ID   uint64
				Zone string
			}
		}
		tc.Must(r.t, json.Unmarshal([]byte(out), &status))
		got := map[uint64]string{}
		for _, s := range status.Stores {
			got[s.ID] = s.Zone
		}
		if !maps.Equal(got, want) {
			return fmt.Errorf("got %v, want %v", got, want)
		}
		return nil
	})
}

// checkSetAside checks that a pod has kept the log of a former member.
func (r *release) checkSetAside(pod string, id uint64) {
	r.t.Helper()
	volume := r.kubectl("get", "pvc", "data-"+pod, "-ojsonpath={.spec.volumeName}")
	if files, err := os.ReadDir(fmt.Sprintf("%s/%s/data.removed-%x/wal", r.dir, volume, id)); len(files) == 0 {
		r.t.Errorf("the log of %s's former member is gone: %v", pod, err)
	}
}

// rollOut upgrades a release of three ready pods. It checks that each is replaced, and only while the other two run
// and have been ready.
func (r *release) rollOut(values string) (notes string) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*kubenodes.Patience)
	defer cancel()
	watch := kube.Command(ctx, "kubectl", "get", "pods", "-n", r.namespace, memberPods, "--watch",
		`-ojsonpath={.metadata.uid},{.metadata.deletionTimestamp},{.status.conditions[?(@.type=="Ready")].status}{"\n"}`)
	events := bufio.NewScanner(tc.Value(watch.StdoutPipe())(r.t))
	tc.Must(r.t, watch.Start())
	defer func() { cancel(); _ = watch.Wait() }() // it ends only by being killed
	serving, deleted := map[string]bool{}, 0
	next := func() {
		if !events.Scan() {
			r.t.Fatalf("the watch ended after %d deletions, with the pods %v: %v", deleted, serving, events.Err())
		}
		switch pod := strings.Split(events.Text(), ","); {
		case pod[1] == "" && pod[2] == "True":
			serving[pod[0]] = true
		case pod[1] != "" && serving[pod[0]]:
			if len(serving) != 3 {
				r.t.Errorf("a pod was deleted while only %d were ready", len(serving))
			}
			delete(serving, pod[0])
			deleted++
		}
	}
	for len(serving) < 3 {
		next()
	}
	notes = r.upgrade(values)
	for deleted < 3 || len(serving) < 3 {
		next()
	}
	return notes
}
