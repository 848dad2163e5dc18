// Command kload creates, lists, watches, updates and deletes ConfigMaps through a kube-apiserver. It prints one line
// of counts per step, which ../judge.go checks. It is a module of its own to keep client-go out of the other tests.
package main

import (
	"context"
	"flag"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// load is the state that the steps share.
type load struct {
	objects, clients, size int

	api       kubernetes.Interface
	namespace string
	maps      typedcorev1.ConfigMapInterface
	informer  cache.Store
	recent    string // resource version from just before the last few updates

	added, modified, deleted, outOfOrder, reopened atomic.Int64 // counted by the watch
}

func main() {
	// The test cluster has region boundaries in namespaces with this name.
	l := &load{namespace: fmt.Sprintf("load-%d", time.Now().Unix())}
	cfg := &rest.Config{QPS: -1, TLSClientConfig: rest.TLSClientConfig{Insecure: true}}
	flag.StringVar(&cfg.Host, "server", "https://127.0.0.1:11443", "URL of kube-apiserver")
	flag.StringVar(&cfg.BearerToken, "token", "admintoken", "bearer token")
	flag.IntVar(&l.objects, "n", 3000, "number of objects")
	flag.IntVar(&l.clients, "c", 32, "concurrent clients")
	flag.IntVar(&l.size, "size", 1024, "bytes of data per object")
	flag.Parse()

	ctx := context.Background()
	l.api = must(kubernetes.NewForConfig(cfg))
	must(l.api.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: l.namespace}}, metav1.CreateOptions{}))
	l.maps = l.api.CoreV1().ConfigMaps(l.namespace)
	go l.watch(ctx, must(l.maps.List(ctx, metav1.ListOptions{})).ResourceVersion)
	factory := informers.NewSharedInformerFactoryWithOptions(l.api, 0, informers.WithNamespace(l.namespace))
	l.informer = factory.Core().V1().ConfigMaps().Informer().GetStore()
	running := make(chan struct{})
	factory.Start(running)
	factory.WaitForCacheSync(running)

	step := func(name string, run func(context.Context) string) {
		began := time.Now()
		counts := run(ctx)
		fmt.Printf("%-56s %8.2fs  %s\n", name, time.Since(began).Seconds(), counts)
	}
	step("create", l.create)
	step("list consistent (cache)", l.list)
	step("read-your-writes: 200 x (update, consistent list of 1)", l.readYourWrites)
	step("list RV=0 / Exact / NotOlderThan / label selector", l.listVersions)
	step("list limit=250 with continue", l.listPages)
	// With -kill, nodes are killed again as soon as the step above has been printed.
	step("update with optimistic lock", l.update)
	step("conflict: 16 writers x 20 increments on one object", l.contend)
	step("1000 events (ttl lease)", l.events)
	step("leaderelection (Lease object), handover", l.elect)
	step("informer caught up", l.awaitInformer)
	step("deletecollection", l.deleteAll)
	fmt.Printf("watch: added=%d modified=%d deleted=%d out-of-order=%d reopened=%d\n",
		l.added.Load(), l.modified.Load(), l.deleted.Load(), l.outOfOrder.Load(), l.reopened.Load())
}

// watch counts events until the process ends, and resumes when the server closes the stream.
func (l *load) watch(ctx context.Context, version string) {
	counts := map[watch.EventType]*atomic.Int64{watch.Added: &l.added, watch.Modified: &l.modified, watch.Deleted: &l.deleted}
	for ; ; l.reopened.Add(1) {
		for event := range must(l.maps.Watch(ctx, metav1.ListOptions{ResourceVersion: version, AllowWatchBookmarks: true})).ResultChan() {
			object, ok := event.Object.(*corev1.ConfigMap)
			if !ok {
				fmt.Println("watch object", event.Type, event.Object)
				continue
			}
			if event.Type != watch.Bookmark {
				if older(version, object.ResourceVersion) {
					counts[event.Type].Add(1)
				} else {
					l.outOfOrder.Add(1)
				}
			}
			version = object.ResourceVersion
		}
	}
}

// each sends n requests from all clients, and reports the failures and the highest latency.
func (l *load) each(n int, request func(i int) error) string {
	var (
		wg      sync.WaitGroup
		mu      sync.Mutex
		failed  int
		slowest time.Duration
	)
	slots := make(chan struct{}, l.clients)
	for i := range n {
		slots <- struct{}{}
		wg.Go(func() {
			began := time.Now()
			err := request(i)
			<-slots
			mu.Lock()
			defer mu.Unlock()
			slowest = max(slowest, time.Since(began))
			if err != nil {
				if failed++; failed <= 3 {
					fmt.Println("  err", i, err)
				}
			}
		})
	}
	wg.Wait()
	return fmt.Sprintf("errs=%d max=%s", failed, slowest)
}

// await polls for up to ten seconds. The counts that the caller prints show whether that was enough.
func await(done func() bool) {
	for deadline := time.Now().Add(10 * time.Second); !done() && time.Now().Before(deadline); {
		time.Sleep(100 * time.Millisecond)
	}
}

func older(a, b string) bool { return must(strconv.Atoi(a)) < must(strconv.Atoi(b)) }

func must[T any](v T, err error) T {
	check(err)
	return v
}

// check panics, so that the stack shows the failed step.
func check(err error) {
	if err != nil {
		panic(err)
	}
}
