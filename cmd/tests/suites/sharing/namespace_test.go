package sharing

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/kube"
	tc "braid/cmd/tests/testcluster"
)

const (
	deployments = "/apis/apps/v1/namespaces/%s/deployments"
	services    = "/api/v1/namespaces/%s/services"
	secrets     = "/api/v1/namespaces/%s/secrets"
	widgets     = "/apis/example.com/v1/namespaces/%s/widgets"
	replicas    = 2
)

// TestUndoNamespaceDeletion follows the manual's recipe while all controllers run.
func TestUndoNamespaceDeletion(t *testing.T) {
	s, ctx := startSite(t), t.Context()
	c, err := kube.Start(ctx, kube.Config{Programs: *programs, Dir: s.path("kubernetes"), Servers: s.endpoints, Args: []string{
		"--etcd-compaction-interval=0", "--etcd-cafile=" + s.path("ca.crt"), "--etcd-certfile=" + s.path("root.crt"), "--etcd-keyfile=" + s.path("root.key"),
	}})
	tc.Must(t, err)
	t.Cleanup(func() { tc.Must(t, c.Stop()) })
	defineWidgets(t, c)
	tc.Must(t, c.StartControllerManager())
	for _, namespace := range []string{"shop", "shopping", "shop-2", "my-shop"} {
		createApplication(t, c, namespace)
	}
	want := applications(t, c, "shop")

	deleteNamespace(t, c, "shop")
	// A restore of too much would undo each of these.
	tc.Must(t, c.API.Do(ctx, http.MethodDelete, fmt.Sprintf(secrets, "shopping")+"/shop", nil, nil))
	tc.Must(t, c.API.Do(ctx, http.MethodDelete, fmt.Sprintf(widgets, "my-shop")+"/shop", nil, nil))
	tc.Must(t, c.API.Do(ctx, http.MethodPatch, fmt.Sprintf(widgets, "shop-2")+"/shop", kube.Object{"spec": kube.Object{"size": 4}}, nil))
	createApplication(t, c, "shop-new")
	others := []string{"shopping", "shop-2", "my-shop", "shop-new"}
	maps.Copy(want, applications(t, c, others...))
	bounds.Eventually(t, "the backup", func(context.Context) error {
		if out := s.run(t, "braid history repository --key /registry/namespaces/shop"); !strings.Contains(out, " delete ") {
			return fmt.Errorf("it has only\n%s", out)
		}
		return nil
	})

	out := s.run(t, strings.ReplaceAll(documentedIn(t, "undo.md", "grep Terminating"), "/backups/main", "repository"))
	t.Log(out)
	first := regexp.MustCompile(`(?m)^(\d+) `).FindStringSubmatch(out)
	if first == nil {
		t.Fatal("the history has no deletion")
	}
	target := fmt.Sprint(tc.Value(strconv.Atoi(first[1]))(t) - 1)
	out = s.run(t, strings.NewReplacer("/backups/main", "repository", "5119", target).Replace(documentedIn(t, "undo.md", "--match '/registry/")))
	t.Log(out)
	created := tc.Value(os.ReadFile(regexp.MustCompile(`--undo (\S+)`).FindStringSubmatch(out)[1]))(t)
	t.Logf("%s", created)
	for _, line := range strings.Split(strings.TrimSpace(string(created)), "\n")[1:] {
		if !strings.Contains(line, "/shop/") && !strings.HasSuffix(line, `"/registry/namespaces/shop"`) {
			t.Errorf("the restore created a key of something else: %s", line)
		}
	}

	// The controllers have dealt with the restored objects by the end of this.
	createApplication(t, c, "spare")
	deleteNamespace(t, c, "spare")
	got := applications(t, c, append(others, "shop")...)
	for name := range want {
		if got[name] != want[name] {
			t.Errorf("%s is\n%s\nwant\n%s", name, got[name], want[name])
		}
	}
	if len(got) != len(want) {
		t.Errorf("there are %d objects, want %d: %v", len(got), len(want), got)
	}
	tc.Must(t, c.API.Do(ctx, http.MethodPatch, fmt.Sprintf(deployments, "shop")+"/shop", kube.Object{"spec": kube.Object{"replicas": replicas + 1}}, nil))
	awaitPods(t, c, "shop", replicas+1)
	var service struct{ Spec struct{ ClusterIP string } }
	tc.Must(t, c.API.Do(ctx, http.MethodGet, fmt.Sprintf(services, "shop")+"/shop", nil, &service))
	bounds.Eventually(t, "the reservation of the cluster IP", func(ctx context.Context) error {
		resp, err := s.root.Get(ctx, "/registry/ipaddresses/"+service.Spec.ClusterIP, clientv3.WithCountOnly())
		if err == nil && resp.Count == 0 {
			err = fmt.Errorf("%s is free", service.Spec.ClusterIP)
		}
		return err
	})
	tc.Must(t, c.Alive())
}

func defineWidgets(t *testing.T, c *kube.ControlPlane) {
	definition := named("widgets.example.com")
	definition["spec"] = kube.Object{"group": "example.com", "scope": "Namespaced", "names": kube.Object{"plural": "widgets", "kind": "Widget"},
		"versions": []kube.Object{{"name": "v1", "served": true, "storage": true,
			"schema": kube.Object{"openAPIV3Schema": kube.Object{"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}}}
	tc.Must(t, c.API.Do(t.Context(), http.MethodPost, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition, nil))
	bounds.Eventually(t, "the custom resource", func(ctx context.Context) error {
		return c.API.Do(ctx, http.MethodGet, fmt.Sprintf(widgets, "default"), nil, nil)
	})
}

// createApplication makes a namespace with a Deployment, a Service, a Secret and a custom resource, all named shop.
func createApplication(t *testing.T, c *kube.ControlPlane, namespace string) {
	tc.Must(t, c.API.Do(t.Context(), http.MethodPost, "/api/v1/namespaces", named(namespace), nil))
	labels := kube.Object{"app": "shop"}
	for path, o := range map[string]kube.Object{
		deployments: {"spec": kube.Object{"replicas": replicas, "selector": kube.Object{"matchLabels": labels},
			"template": kube.Object{"metadata": kube.Object{"labels": labels}, "spec": kube.Object{"containers": []kube.Object{{"name": "c", "image": "none"}}}}}},
		// A fixed address, so that no other Service draws that of the deleted one.
		services: {"spec": kube.Object{"selector": labels, "ports": []kube.Object{{"port": 80}}, "clusterIP": map[string]string{"shop": "10.0.0.5"}[namespace]}},
		secrets:  {"stringData": kube.Object{"password": namespace}},
		widgets:  {"apiVersion": "example.com/v1", "kind": "Widget", "spec": kube.Object{"size": 3}},
	} {
		maps.Copy(o, named("shop"))
		tc.Must(t, c.API.Do(t.Context(), http.MethodPost, fmt.Sprintf(path, namespace), o, nil))
	}
	awaitPods(t, c, namespace, replicas)
}

func awaitPods(t *testing.T, c *kube.ControlPlane, namespace string, want int) {
	bounds.Eventually(t, "the pods of "+namespace, func(ctx context.Context) error {
		tc.Must(t, c.Alive())
		var pods kube.List[object]
		err := c.API.Do(ctx, http.MethodGet, "/api/v1/namespaces/"+namespace+"/pods", nil, &pods)
		if err == nil && len(pods.Items) != want {
			err = fmt.Errorf("there are %d", len(pods.Items))
		}
		return err
	})
}

// applications describes namespaces and what createApplication made in them, without what controllers change.
func applications(t *testing.T, c *kube.ControlPlane, namespaces ...string) map[string]string {
	all := map[string]string{}
	for _, namespace := range namespaces {
		var own object
		tc.Must(t, c.API.Do(t.Context(), http.MethodGet, "/api/v1/namespaces/"+namespace, nil, &own))
		all[namespace] = fmt.Sprint(own.Metadata.UID, own.Status)
		for _, path := range []string{deployments, services, secrets, widgets} {
			var list kube.List[struct {
				Metadata   kube.Meta
				Spec, Data kube.Object
			}]
			path = fmt.Sprintf(path, namespace)
			tc.Must(t, c.API.Do(t.Context(), http.MethodGet, path, nil, &list))
			for _, o := range list.Items {
				if namespace == "shop" || strings.HasSuffix(path, "/deployments") {
					o.Metadata.ResourceVersion = ""
				}
				all[path+"/"+o.Metadata.Name] = fmt.Sprint(o)
			}
		}
	}
	return all
}
