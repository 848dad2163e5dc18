package sharing

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/kube"
	"braid/cmd/tests/proc"
	"braid/cmd/tests/scrape"
	tc "braid/cmd/tests/testcluster"
)

const (
	quotaBytes = 4 << 20
	refusal    = "prefix quota exceeded"
	// Both tenants have this namespace.
	shop = "/api/v1/namespaces/shop"
)

func TestTwoControlPlanes(t *testing.T) {
	s := startSite(t)
	a, b := s.startTenant(t, "a"), s.startTenant(t, "b")
	startControllers(t, a)
	finish := startBystander(t, s, b)
	t.Run("Quota", func(t *testing.T) { fillQuota(t, s, a) })
	t.Run("Restore", func(t *testing.T) { restoreNamespace(t, s, a) })
	t.Run("RestoreOverQuota", func(t *testing.T) { restoreOverQuota(t, s) })
	finish()
	t.Run("Roles", func(t *testing.T) { checkRoles(t, s) })
}

type object struct {
	Metadata kube.Meta
	Data     map[string]string
	Spec     struct{ HolderIdentity, RenewTime string }
	Status   struct{ Phase string }
}

func named(name string) kube.Object { return kube.Object{"metadata": kube.Object{"name": name}} }

func leader(t *testing.T, c *kube.ControlPlane) (lease object, err error) {
	err = c.API.Do(t.Context(), http.MethodGet, "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager", nil, &lease)
	return lease, err
}

// startControllers returns once a new controller manager leads.
func startControllers(t *testing.T, c *kube.ControlPlane) {
	old, err := leader(t, c)
	if !kube.IsStatus(err, http.StatusNotFound) {
		tc.Must(t, err)
	}
	tc.Must(t, c.StartControllerManager("--controllers=namespace-controller,garbage-collector-controller"))
	bounds.Eventually(t, "the election", func(context.Context) error {
		tc.Must(t, c.Alive())
		now, err := leader(t, c)
		if err == nil && now.Spec.HolderIdentity == old.Spec.HolderIdentity {
			err = errors.New("the old holder has the lease")
		}
		return err
	})
}

func createNamespace(t *testing.T, c *kube.ControlPlane, name string) {
	tc.Must(t, c.API.Do(t.Context(), http.MethodPost, "/api/v1/namespaces", named(name), nil))
	for i := range 20 {
		o := named(fmt.Sprint("item-", i))
		o["data"] = kube.Object{"price": fmt.Sprint(i)}
		tc.Must(t, c.API.Do(t.Context(), http.MethodPost, "/api/v1/namespaces/"+name+"/configmaps", o, nil))
	}
}

// deleteNamespace waits for the controller, which removes the namespace after its objects.
func deleteNamespace(t *testing.T, c *kube.ControlPlane, name string) {
	path := "/api/v1/namespaces/" + name
	tc.Must(t, c.API.Do(t.Context(), http.MethodDelete, path, nil, nil))
	bounds.Eventually(t, "the namespace's removal", func(context.Context) error {
		if err := c.API.Do(t.Context(), http.MethodGet, path, nil, nil); !kube.IsStatus(err, http.StatusNotFound) {
			return errors.Join(errors.New("it still exists"), err)
		}
		return nil
	})
}

// repeat calls f at an interval until it fails or is stopped.
func repeat(interval time.Duration, f func(i int) error) (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan error, 1)
	go func() {
		var err error
		for i := 0; err == nil && proc.Wait(ctx, interval) == nil; i++ {
			err = f(i)
		}
		result <- err
	}()
	return sync.OnceValue(func() error { cancel(); return <-result })
}

func fillQuota(t *testing.T, s *site, a *kube.ControlPlane) {
	ctx := t.Context()
	t.Log(s.run(t, documented(t, "braid limit set")))
	// Without a quota of their own, the events fill the one that the tenant's other objects need.
	s.run(t, fmt.Sprint("braid limit remove /tenants/a/events/; braid limit set '/tenants/*/' --size ", quotaBytes))
	createNamespace(t, a, "old")
	elected, err := leader(t, a)
	tc.Must(t, err)
	refused := func(err error) bool { return err != nil && strings.Contains(err.Error(), refusal) }
	create := func() error {
		return a.API.Do(ctx, http.MethodPost, "/api/v1/namespaces/default/configmaps", kube.Object{"metadata": kube.Object{"generateName": "new-"}}, nil)
	}
	full := make(chan struct{})
	signal := sync.OnceFunc(func() { close(full) })
	var accepted, refusals int
	stop := repeat(50*time.Millisecond, func(i int) error {
		err := a.API.Do(ctx, http.MethodPost, "/api/v1/namespaces/default/events", kube.Object{"metadata": kube.Object{"name": fmt.Sprint("flood-", i)},
			"involvedObject": kube.Object{"kind": "Pod", "namespace": "default", "name": "noisy"}, "message": strings.Repeat("x", 16<<10)}, nil)
		if err == nil {
			accepted++
			return nil
		} else if signal(); refused(err) {
			refusals++
			return nil
		}
		return err
	})
	defer stop()
	select {
	case <-full:
	case <-time.After(patience):
		t.Fatal("no event was refused")
	}
	fullAt := time.Now()
	command, _, _ := strings.Cut(documented(t, "braid usage"), "\n")
	if out := s.run(t, strings.TrimPrefix(command, "$ ")); !regexp.MustCompile(`PREFIX .*\n.*"/tenants/a/" .*\n.*"/tenants/b/" `).MatchString(out) {
		t.Errorf("the first tenant is not the largest:\n%s", out)
	}
	deleteNamespace(t, a, "old")
	// A controller manager exits after ten seconds without a renewal.
	bounds.Eventually(t, "renewals under the quota", func(context.Context) error {
		tc.Must(t, a.Alive())
		now, err := leader(t, a)
		tc.Must(t, err)
		renewed, err := time.Parse(time.RFC3339Nano, now.Spec.RenewTime)
		if tc.Must(t, err); now.Spec.HolderIdentity != elected.Spec.HolderIdentity {
			t.Fatalf("the leader changed to %s", now.Spec.HolderIdentity)
		} else if renewed.Sub(fullAt) < 15*time.Second {
			return fmt.Errorf("the last was at %v", renewed)
		}
		return nil
	})
	if err := create(); !refused(err) {
		t.Errorf("the prefix was not full throughout: a creation returned %v", err)
	}
	tc.Must(t, stop())
	t.Logf("%d KiB of events were accepted under a quota of %d KiB, and %d events refused", accepted*16, quotaBytes>>10, refusals)
	if alarms, err := s.root.AlarmList(ctx); err != nil || len(alarms.Alarms) > 0 {
		t.Errorf("alarms: %v, %v", alarms, err)
	}
	bounds.Eventually(t, "room after the events have expired", func(context.Context) error { return create() })
	tc.Must(t, a.Alive())
}

// contents lists a namespace and its ConfigMaps, without their resource versions.
func contents(t *testing.T, c *kube.ControlPlane) string {
	var namespace object
	var list kube.List[object]
	tc.Must(t, c.API.Do(t.Context(), http.MethodGet, shop, nil, &namespace))
	tc.Must(t, c.API.Do(t.Context(), http.MethodGet, shop+"/configmaps", nil, &list))
	all := append(list.Items, namespace)
	for i := range all {
		all[i].Metadata.ResourceVersion = ""
	}
	return fmt.Sprint(all)
}

func restoreNamespace(t *testing.T, s *site, a *kube.ControlPlane) {
	createNamespace(t, a, "shop")
	want := contents(t, a)
	// A time names what the backup had seen by then.
	covered := func(text string) (at string) {
		bounds.Eventually(t, "the backup", func(context.Context) error {
			at = time.Now().Add(-5 * time.Second).UTC().Format(time.RFC3339Nano)
			out, err := s.shell("braid restore repository --dry-run --prefix /tenants/a/configmaps/shop/ --to-time " + at).CombinedOutput()
			if !strings.Contains(string(out), text) {
				return fmt.Errorf("%v: %s", err, out)
			}
			return nil
		})
		return at
	}
	target := covered("had 20 keys then: 0 to create")
	deleteNamespace(t, a, "shop")
	tc.Must(t, a.API.Do(t.Context(), http.MethodPost, "/api/v1/namespaces", named("later"), nil))
	tc.Must(t, a.Stop())
	bounds.Eventually(t, "the audit log", func(context.Context) error {
		if log := s.run(t, "cat n?/audit.log"); !regexp.MustCompile(`"user":"a",.*{"op":"delete","key":"/tenants/a/namespaces/shop"}\],.*"revision":[1-9]`).MatchString(log) {
			return errors.New("it lacks the deletion")
		}
		return nil
	})

	out := s.run(t, strings.NewReplacer("/backups/main", "repository", "2026-03-01T14:30:00Z", target).Replace(documented(t, "braid restore")))
	t.Log(regexp.MustCompile(`(?m)^(create|update|delete) .*\n`).ReplaceAllString(out, ""))
	if !strings.Contains(out, `create "/tenants/a/namespaces/shop"`) {
		t.Errorf("the dry run did not list the namespace:\n%s", out)
	}
	a = s.startTenant(t, "a")
	startControllers(t, a)
	if err := a.API.Do(t.Context(), http.MethodGet, "/api/v1/namespaces/later", nil, nil); !kube.IsStatus(err, http.StatusNotFound) {
		t.Errorf("a namespace from after the target: %v", err)
	}
	// The controllers are at work by the end of this, and must have left the restored objects alone.
	createNamespace(t, a, "spare")
	deleteNamespace(t, a, "spare")
	if got := contents(t, a); got != want {
		t.Errorf("restored\n%s\nwant\n%s", got, want)
	}
}

// restoreOverQuota restores a third prefix, which stays full whatever the restore deletes.
func restoreOverQuota(t *testing.T, s *site) {
	ctx, value := t.Context(), strings.Repeat("x", 4<<10)
	var target int64
	for _, key := range []string{"/tenants/c/kept", "/tenants/c/lost"} {
		resp, err := s.root.Put(ctx, key, value)
		tc.Must(t, err)
		target = resp.Header.Revision
	}
	s.run(t, "etcdctl del /tenants/c/lost; braid limit set /tenants/c/ --size 2KiB")
	bounds.Eventually(t, "the quota", func(context.Context) error {
		if _, err := s.root.Put(ctx, "/tenants/c/new", "x"); err == nil || !strings.Contains(err.Error(), refusal) {
			_, undo := s.root.Delete(ctx, "/tenants/c/new")
			return errors.Join(errors.New("a new key was not refused"), err, undo)
		}
		return nil
	})
	restore := fmt.Sprint("braid restore repository --yes --prefix /tenants/c/ --to-revision ", target)
	bounds.Eventually(t, "the backup", func(context.Context) error {
		if out, err := s.shell(restore + " --dry-run").CombinedOutput(); !strings.Contains(string(out), "1 to create") {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
	out, err := s.shell(restore).CombinedOutput()
	if t.Log(string(out)); err == nil || !regexp.MustCompile("would hold.*nothing was changed").Match(out) {
		t.Fatalf("a restore into a full prefix returned %v", err)
	}
	s.run(t, "braid limit set /tenants/c/ --size 1MiB; "+restore)
	resp, err := s.root.Get(ctx, "/tenants/c/lost")
	if tc.Must(t, err); len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != value {
		t.Errorf("after raising the quota, restored %v", resp.Kvs)
	}
}

// checkRoles expects that the documented role is enough for kube-apiserver, and is no more than its prefix.
func checkRoles(t *testing.T, s *site) {
	if out, err := s.shell("ETCDCTL_CERT=a.crt ETCDCTL_KEY=a.key etcdctl get /tenants/b/namespaces/shop").CombinedOutput(); err == nil {
		t.Fatalf("the first tenant read the second's key: %q", out)
	}
	var denials []string
	bounds.Eventually(t, "the audit log", func(context.Context) error {
		if denials = regexp.MustCompile(`.*"denied":true.*`).FindAllString(s.run(t, "cat n?/audit.log"), -1); len(denials) == 0 {
			return errors.New("it lacks the denial")
		}
		return nil
	})
	for _, line := range denials {
		if !strings.Contains(line, `"user":"a"`) || !strings.Contains(line, `{"op":"range","key":"/tenants/b/namespaces/shop"}`) {
			t.Errorf("another request was denied: %s", line)
		}
	}
}

func cacheLists(t *testing.T, c *kube.ControlPlane) int {
	metrics, err := c.API.Text(t.Context(), "/metrics")
	tc.Must(t, err)
	return int(tc.Value(scrape.Parse(metrics))(t).Named("apiserver_watch_cache_initializations_total").Sum())
}

// startBystander writes and watches as the second tenant. finish checks that nothing disturbed it.
func startBystander(t *testing.T, s *site, b *kube.ControlPlane) (finish func()) {
	ctx := t.Context()
	createNamespace(t, b, "shop")
	var list kube.List[object]
	tc.Must(t, b.API.Do(ctx, http.MethodGet, shop+"/configmaps?limit=100", nil, &list))
	head, err := s.root.Get(ctx, "/")
	tc.Must(t, err)
	lists := cacheLists(t, b)

	var mu sync.Mutex
	seen := map[string][]string{} // revisions, or why the watch ended
	note := func(watch, what string) {
		mu.Lock()
		defer mu.Unlock()
		seen[watch] = append(seen[watch], what)
	}
	go func() {
		err := kube.Watch(ctx, b.API, shop+"/configmaps?watch=true&resourceVersion="+list.Metadata.ResourceVersion, func(kind string, o object) error {
			note("kube-apiserver", o.Metadata.ResourceVersion)
			return nil
		})
		note("kube-apiserver", fmt.Sprint("ended: ", err))
	}()
	go func() {
		for resp := range s.root.Watch(ctx, "/tenants/b/configmaps/shop/", clientv3.WithPrefix(), clientv3.WithRev(head.Header.Revision+1)) {
			for _, e := range resp.Events {
				note("direct", fmt.Sprint(e.Kv.ModRevision))
			}
		}
		note("direct", "ended")
	}()
	var written []string
	var slowest time.Duration
	stop := repeat(250*time.Millisecond, func(i int) error {
		var o object
		began := time.Now()
		err := b.API.Do(ctx, http.MethodPost, shop+"/configmaps", named(fmt.Sprint("order-", i)), &o)
		written, slowest = append(written, o.Metadata.ResourceVersion), max(slowest, time.Since(began))
		return err
	})
	t.Cleanup(func() { _ = stop() }) // finish reports the error
	return func() {
		tc.Must(t, errors.Join(stop(), b.Alive()))
		t.Logf("the second tenant made %d writes; the slowest took %v", len(written), slowest)
		for _, watch := range []string{"kube-apiserver", "direct"} {
			var got []string
			bounds.Eventually(t, "the last event", func(context.Context) error {
				mu.Lock()
				defer mu.Unlock()
				if got = slices.Clone(seen[watch]); len(got) < len(written) && slices.Equal(got, written[:len(got)]) {
					return fmt.Errorf("the %s watch has %d of %d", watch, len(got), len(written))
				}
				return nil
			})
			if !slices.Equal(got, written) {
				t.Errorf("the %s watch saw %v, want %v", watch, got, written)
			}
		}
		if now := cacheLists(t, b); now != lists || lists == 0 {
			t.Errorf("the watch caches had listed %d times, and now %d", lists, now)
		}
		if _, err := s.root.Get(ctx, "/", clientv3.WithRev(head.Header.Revision)); !errors.Is(err, rpctypes.ErrCompacted) {
			t.Errorf("no compaction fell within the test: %v", err)
		}
	}
}
