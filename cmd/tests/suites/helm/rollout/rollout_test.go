// Package rollout upgrades the chart under Kubernetes' newest StatefulSet controller. The test plays the kubelets and
// runs the rollout's Job, so no member runs.
package rollout

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"sigs.k8s.io/yaml"

	"braid/cmd/tests/kube"
	tc "braid/cmd/tests/testcluster"
)

var (
	enable = flag.Bool("enable", false, "run the test, which needs Helm, and kube-apiserver in $KUBERNETES_PROGRAMS")
	chart  = flag.String("chart", "../../../../dist/chart", "the chart to test")
)

var bounds = tc.Bounds{Timeout: time.Minute, Interval: 200 * time.Millisecond}

const (
	pods     = "/api/v1/namespaces/default/pods"
	set      = "/apis/apps/v1/namespaces/default/statefulsets/braid"
	mistyped = "mistyped" // the tag of an image that never starts
)

type cluster struct {
	t          *testing.T
	api        *kube.API
	dir        string
	kubeconfig string
	controller *tc.Command
	// crashed names a pod that stays unready.
	crashed string
}

func start(t *testing.T) *cluster {
	if !*enable {
		t.Skip("needs -enable")
	}
	build := bounds.Prepare(t, "../../kubernetes/run", "build", "statefulset-controller")
	build.Cmd.Env = os.Environ()
	controller := filepath.Join(strings.TrimSpace(build.Start().Text()), "statefulset-controller")

	store := tc.New(t, bounds, tc.Braid(t), 1).StartAll()
	plane := tc.Value(kube.Start(t.Context(), kube.Config{Programs: os.Getenv("KUBERNETES_PROGRAMS"), Dir: store.Dir, Servers: store.Nodes[0].ClientURL(), RBAC: true}))(t)
	t.Cleanup(func() { tc.Must(t, plane.Stop()) })
	c := &cluster{t: t, api: plane.API, dir: store.Dir, kubeconfig: tc.Value(plane.Kubeconfig())(t)}
	c.controller = bounds.Run(t, controller, c.kubeconfig)
	return c
}

func (c *cluster) helm(args ...string) string {
	c.t.Helper()
	cmd := bounds.Prepare(c.t, "helm", args...)
	cmd.Cmd.Env = append(cmd.Cmd.Env, "HOME="+c.dir, "KUBECONFIG="+c.kubeconfig)
	return cmd.Start().Text()
}

// upgrade leaves the hooks out, since nothing would run their pods.
func (c *cluster) upgrade(values string) {
	c.t.Helper()
	c.helm("upgrade", "--install", "braid", *chart, "--no-hooks", "--reuse-values", "--set=image.repository=braid,"+values)
}

// startJob runs the command of the release's rollout Job, with its service account.
func (c *cluster) startJob() *tc.Command {
	var job struct {
		Spec struct {
			Template struct {
				Spec struct {
					ServiceAccountName string
					Containers         []struct{ Args []string }
				}
			}
		}
	}
	for document := range strings.SplitSeq(c.helm("get", "hooks", "braid"), "\n---\n") {
		if strings.Contains(document, "name: braid-rollout") {
			tc.Must(c.t, yaml.Unmarshal([]byte(document), &job))
		}
	}
	pod, dir := job.Spec.Template.Spec, c.t.TempDir()
	if len(pod.Containers) == 0 {
		return bounds.Run(c.t, "true") // the chart leaves the rollout to the controller
	}
	var token struct{ Status struct{ Token string } }
	tc.Must(c.t, c.api.Do(c.t.Context(), http.MethodPost, "/api/v1/namespaces/default/serviceaccounts/"+pod.ServiceAccountName+"/token", kube.Object{}, &token))
	tc.Must(c.t, os.WriteFile(filepath.Join(dir, "token"), []byte(token.Status.Token), 0o600))
	tc.Must(c.t, os.Symlink(filepath.Join(c.dir, "apiserver.crt"), filepath.Join(dir, "ca.crt")))
	cmd := bounds.Prepare(c.t, tc.Braid(c.t), append(pod.Containers[0].Args, "--account-dir="+dir)...)
	port := tc.Value(url.Parse(c.api.URL))(c.t).Port()
	cmd.Cmd.Env = append(cmd.Cmd.Env, "KUBERNETES_SERVICE_HOST=127.0.0.1", "KUBERNETES_SERVICE_PORT="+port)
	return cmd.Start()
}

type condition struct {
	Type               string `json:"type"`
	Status             string `json:"status"`
	LastTransitionTime string `json:"lastTransitionTime"`
}

type pod struct {
	Metadata kube.Meta
	Spec     struct{ Containers []struct{ Image string } }
	Status   struct{ Conditions []condition }
}

// runKubelets gives each pod the readiness that it would have. It returns each one's tag, with "!" if it was not ready.
func (c *cluster) runKubelets(ctx context.Context) (state string, err error) {
	var list kube.List[pod]
	err = c.api.Do(ctx, http.MethodGet, pods, nil, &list)
	if err != nil {
		return "", err
	}
	var tags []string
	for _, p := range list.Items {
		tag, ready := strings.TrimPrefix(p.Spec.Containers[0].Image, "braid:"), "True"
		if tag == mistyped || p.Metadata.Name == c.crashed {
			ready = "False"
		}
		has := func(status string) bool {
			return slices.ContainsFunc(p.Status.Conditions, func(c condition) bool { return c.Type == "Ready" && c.Status == status })
		}
		if !has("True") {
			tag += "!"
		}
		tags = append(tags, tag)
		if has(ready) {
			continue
		}
		status := kube.Object{"phase": "Running", "conditions": []condition{{"Ready", ready, time.Now().UTC().Format(time.RFC3339)}}}
		err = c.api.Do(ctx, http.MethodPatch, pods+"/"+p.Metadata.Name+"/status", kube.Object{"status": status}, nil)
		if err != nil {
			return "", err
		}
	}
	return strings.Join(tags, " "), nil
}

// await runs the kubelets until the pods have a state, and the controller has acted on it. It returns the states on the way.
func (c *cluster) await(want string) (states []string) {
	c.t.Helper()
	bounds.Eventually(c.t, "the pods "+want, func(ctx context.Context) error {
		if c.controller.Done() {
			c.t.Fatal(c.controller)
		}
		var s struct {
			Metadata struct{ Generation int }
			Status   struct{ ObservedGeneration, AvailableReplicas int }
		}
		err := c.api.Do(ctx, http.MethodGet, set, nil, &s)
		if err != nil {
			return err
		}
		state, err := c.runKubelets(ctx)
		if err != nil {
			return err
		}
		states = slices.Compact(append(states, state))
		if strings.Count(state, mistyped) > 1 {
			c.t.Fatalf("a second pod got the revision that does not start: %q", states)
		}
		available := len(strings.Fields(want)) - strings.Count(want, "!")
		if state != want || s.Status.AvailableReplicas != available || s.Status.ObservedGeneration != s.Metadata.Generation {
			return fmt.Errorf("the pods were %q, and the StatefulSet is %+v", states, s)
		}
		return nil
	})
	return states
}

func TestRollout(t *testing.T) {
	c := start(t)
	c.upgrade("image.tag=a")
	c.crashed = "braid-0" // the others start without waiting for it
	c.await("a! a a")
	c.crashed = ""
	c.await("a a a")

	t.Log("an image does not start, and another member crashes")
	c.upgrade("image.tag=" + mistyped)
	job := c.startJob()
	c.await("a a mistyped!")
	c.crashed = "braid-1"
	c.await("a a! mistyped!")
	c.crashed = ""
	c.await("a a mistyped!")
	tc.Must(t, c.api.Do(t.Context(), http.MethodDelete, pods+"/braid-0", nil, nil))
	c.await("a a mistyped!")
	job.Signal(syscall.SIGTERM).Fails("braid-2 is not ready")

	t.Log("the corrected upgrade gets as far as a pod that does not return")
	c.upgrade("image.tag=b")
	job = c.startJob()
	c.crashed = "braid-1"
	c.await("a b! b")
	job.AwaitOutput("braid-1 is not ready").Signal(syscall.SIGTERM).Fails()
	c.crashed = ""
	c.await("a b b")

	t.Log("a rollback from the middle of a rollout")
	c.helm("rollback", "braid", "1", "--no-hooks")
	job = c.startJob()
	c.await("a a a")
	job.Succeeds()

	t.Log("a whole upgrade, and a larger cluster")
	c.upgrade("image.tag=c")
	job = c.startJob()
	for _, state := range c.await("c c c") {
		if len(strings.Fields(state))-strings.Count(state, "!") < 2 {
			t.Errorf("two pods were down: %s", state)
		}
	}
	job.Succeeds()
	c.upgrade("replicas=4")
	c.startJob().Succeeds()
	c.await("c c c c")

	t.Log("a chart without a partition, as that of release 0.9")
	c.upgrade("image.tag=d")
	job = c.startJob()
	c.await("d d d d")
	job.Succeeds()
	c.upgrade("image.tag=e,upgrade.staged=false")
	c.await("e e e e")
}
