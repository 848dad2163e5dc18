//go:build linux

package cluster

import (
	"context"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/tests/kubenodes"
	tc "braid/cmd/tests/testcluster"
)

// scale returns when the pods that it deletes are gone.
func (r *release) scale(from, to int) {
	r.t.Helper()
	r.kubectl("scale", "statefulset/braid", fmt.Sprint("--replicas=", to))
	for i := to; i < from; i++ {
		r.kubectl("wait", "--for=delete", fmt.Sprint("pod/braid-", i), timeout)
	}
}

// rescue runs the manual's one-off pod, with the given pairs of texts replaced.
func (r *release) rescue(oldNew ...string) {
	r.t.Helper()
	_, manifest, _ := strings.Cut(string(tc.Value(os.ReadFile("../../../../../docs/operations/helm.md"))(r.t)), "```yaml\napiVersion")
	manifest, _, _ = strings.Cut(manifest, "```")
	r.apply("apiVersion" + strings.NewReplacer(append(oldNew, "registry.example.com/braid:VERSION", "braid:"+current.tag)...).Replace(manifest))
	const state = "-ojsonpath={.status.containerStatuses[0].state}"
	r.awaitOutput("terminated", "get", "pod/braid-rescue", state)
	if got := r.kubectl("get", "pod/braid-rescue", state); !strings.Contains(got, `"exitCode":0`) {
		r.t.Fatalf("the pod ended with %s", got)
	}
	r.kubectl("delete", "pod", "braid-rescue")
}

func TestRecoveryAndRestore(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.provision(8)
	r.helm("install", "braid", current.chart, r.values(current))
	first := r.settle(3)
	r.put("k")

	r.step("a member is removed while it is down")
	r.scale(3, 2)
	members := pb.NewClusterClient(r.dial())
	kubenodes.Bounds.Eventually(r.t, "the removal", func(context.Context) error {
		_, err := members.MemberRemove(r.ctx(), &pb.MemberRemoveRequest{ID: first["braid-2"]})
		if err != nil && strings.Contains(err.Error(), "member not found") {
			return nil // an earlier attempt timed out
		}
		return err
	})
	r.scale(2, 3)
	r.settle(3)
	r.checkSetAside("braid-2", first["braid-2"])

	r.step("offline recovery")
	r.scale(3, 0)
	r.rescue()
	r.kubectl("delete", "pvc", "data-braid-1")
	r.scale(0, 3)
	r.awaitOutput("braid-2 does not report an empty volume", "logs", "braid-0")
	r.loseVolumes("braid-2")
	r.settle(3)
	r.checkKeys("k")

	r.step("restore")
	r.ok(r.exec("braid-2", "backup", "/var/lib/braid/monday"))
	r.scale(3, 0)
	r.kubectl("delete", "pvc", "data-braid-0", "data-braid-1")
	r.claim("data-braid-0")
	r.rescue("recover, --yes, --from=/source/data", "restore, /source/monday", "data-braid-1", "data-braid-2")
	r.kubectl("delete", "pvc", "data-braid-2")
	r.scale(0, 3)
	r.settle(3)
	r.checkKeys("k")
}

func TestDisruptionsAndLostQuorum(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.provision(5)
	r.helm("install", "braid", current.chart, r.values(current))
	first := r.settle(3)
	r.put("k")

	r.step("evictions")
	evict := func(name string) error {
		body := r.dir + "/eviction.json"
		tc.Must(t, os.WriteFile(body, fmt.Appendf(nil, `{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}}`, name), 0o600))
		_, err := r.try("kubectl", "create", "-f", body, "--raw", "/api/v1/namespaces/"+r.namespace+"/pods/"+name+"/eviction")
		return err
	}
	kubenodes.Bounds.Eventually(r.t, "an eviction", func(context.Context) error { return evict("braid-1") })
	if err := evict("braid-2"); err == nil || !strings.Contains(err.Error(), "disruption budget") {
		t.Errorf("a second eviction returned %v", err)
	}

	r.step("all pods restart at once")
	r.kubectl("delete", "pod", memberPods)
	if got := r.settle(3); !maps.Equal(got, first) {
		t.Errorf("members changed from %v to %v", first, got)
	}
	r.checkKeys("k")

	r.step("two lost volumes found no new cluster")
	r.loseVolumes("braid-0", "braid-1")
	r.awaitOutput("braid-2 does not report an empty volume", "logs", "braid-0")
	r.awaitOutput("waiting for a cluster to join", "logs", "braid-1")
	r.upgrade("upgrade.allowUnready=true")
	_, err := r.try("helm", "upgrade", "braid", current.chart, "--reuse-values", "--set=replicas=1,shrink.activeDeadlineSeconds=15", timeout)
	if err == nil || !strings.Contains(err.Error(), "pre-upgrade hooks failed") {
		t.Errorf("a scale-down without a quorum returned %v", err)
	}
	if got := r.kubectl("get", "statefulset/braid", "-ojsonpath={.spec.replicas} {.status.availableReplicas}"); got != "3 0" {
		t.Errorf("the StatefulSet's wanted and available pods are %s", got)
	}
}
