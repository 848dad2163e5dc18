package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

func objectName(i int) string { return fmt.Sprintf("cm-%06d", i) }

// modify reads an object and writes it back with changed data, on condition that its version is the same.
func (l *load) modify(ctx context.Context, name string, change func(string) string) (*corev1.ConfigMap, error) {
	object, err := l.maps.Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	object.Data["d"] = change(object.Data["d"])
	return l.maps.Update(ctx, object, metav1.UpdateOptions{})
}

func extend(data string) string { return data + "+" }

func (l *load) create(ctx context.Context) string {
	return l.each(l.objects, func(i int) error {
		_, err := l.maps.Create(ctx, &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Name: objectName(i), Labels: map[string]string{"p": strconv.Itoa(i % 10)}},
			Data:       map[string]string{"d": strings.Repeat("x", l.size)},
		}, metav1.CreateOptions{})
		return err
	})
}

func (l *load) list(ctx context.Context) string {
	list := must(l.maps.List(ctx, metav1.ListOptions{}))
	return fmt.Sprintf("items=%d rv=%s", len(list.Items), list.ResourceVersion)
}

func (l *load) readYourWrites(ctx context.Context) string {
	const updates, updatesAfterRecent = 200, 10
	stale := 0
	for i := range updates {
		name := objectName(i % l.objects)
		written := must(l.modify(ctx, name, extend)).ResourceVersion
		list := must(l.maps.List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + name}))
		if len(list.Items) != 1 || older(list.Items[0].ResourceVersion, written) || older(list.ResourceVersion, written) {
			stale++
		}
		if i < updates-updatesAfterRecent {
			l.recent = written
		}
	}
	return fmt.Sprintf("stale=%d", stale)
}

func (l *load) listPages(ctx context.Context) string {
	first := must(l.maps.List(ctx, metav1.ListOptions{Limit: 250}))
	items, pages, remaining := len(first.Items), 1, int64(-1)
	if first.RemainingItemCount != nil {
		remaining = *first.RemainingItemCount
	}
	for page := first; page.Continue != ""; pages++ {
		page = must(l.maps.List(ctx, metav1.ListOptions{Limit: 250, Continue: page.Continue}))
		items += len(page.Items)
		if page.ResourceVersion != first.ResourceVersion {
			check(fmt.Errorf("page has version %s, but the first had %s", page.ResourceVersion, first.ResourceVersion))
		}
	}
	return fmt.Sprintf("items=%d pages=%d firstRemaining=%d", items, pages, remaining)
}

// listVersions must run right after readYourWrites, because a version may be compacted when it is 20 s old.
func (l *load) listVersions(ctx context.Context) string {
	items := func(o metav1.ListOptions) []corev1.ConfigMap { return must(l.maps.List(ctx, o)).Items }
	exact := items(metav1.ListOptions{ResourceVersion: l.recent, ResourceVersionMatch: metav1.ResourceVersionMatchExact})
	cached := items(metav1.ListOptions{ResourceVersion: "0"})
	fresh := items(metav1.ListOptions{ResourceVersion: l.recent, ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan})
	labelled := items(metav1.ListOptions{LabelSelector: "p=3"})
	tooNew := 0
	for _, object := range exact {
		if older(l.recent, object.ResourceVersion) {
			tooNew++
		}
	}
	return fmt.Sprintf("%d/%d/%d/%d exact-too-new=%d", len(cached), len(exact), len(fresh), len(labelled), tooNew)
}

func (l *load) update(ctx context.Context) string {
	return l.each(l.objects, func(i int) error {
		_, err := l.modify(ctx, objectName(i), extend)
		return err
	})
}

func (l *load) contend(ctx context.Context) string {
	const name, writers, increments = "ctr", 16, 20
	must(l.maps.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: map[string]string{"d": "0"}}, metav1.CreateOptions{}))
	increment := func(n string) string { return strconv.Itoa(must(strconv.Atoi(n)) + 1) }
	var wg sync.WaitGroup
	var conflicts atomic.Int64
	for range writers {
		wg.Go(func() {
			for done := 0; done < increments; {
				if _, err := l.modify(ctx, name, increment); apierrors.IsConflict(err) {
					conflicts.Add(1)
				} else {
					check(err)
					done++
				}
			}
		})
	}
	wg.Wait()
	value := must(l.maps.Get(ctx, name, metav1.GetOptions{})).Data["d"]
	check(l.maps.Delete(ctx, name, metav1.DeleteOptions{}))
	return fmt.Sprintf("value=%s want=%d conflicts=%d", value, writers*increments, conflicts.Load())
}

// events are stored with leases.
func (l *load) events(ctx context.Context) string {
	return l.each(1000, func(i int) error {
		_, err := l.api.CoreV1().Events(l.namespace).Create(ctx, &corev1.Event{
			ObjectMeta:     metav1.ObjectMeta{Name: fmt.Sprint("e-", i)},
			InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: l.namespace, Name: "p"},
			Reason:         "r", Type: corev1.EventTypeNormal,
		}, metav1.CreateOptions{})
		return err
	})
}

func (l *load) elect(ctx context.Context) string {
	leaders := make(chan string, 2)
	campaign := func(id string) context.CancelFunc {
		ctx, resign := context.WithCancel(ctx)
		lock := must(resourcelock.New(resourcelock.LeasesResourceLock, l.namespace, "lead", nil, l.api.CoordinationV1(), resourcelock.ResourceLockConfig{Identity: id}))
		go leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: lock, LeaseDuration: 3 * time.Second, RenewDeadline: 2 * time.Second, RetryPeriod: 300 * time.Millisecond, ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) { leaders <- id }, OnStoppedLeading: func() {}},
		})
		return resign
	}
	resign := campaign("a")
	first := <-leaders
	defer campaign("b")()
	time.Sleep(time.Second) // lets b contend while a renews
	resign()
	return first + "->" + <-leaders
}

func (l *load) awaitInformer(context.Context) string {
	await(func() bool { return len(l.informer.List()) == l.objects })
	return fmt.Sprintf("informer=%d", len(l.informer.List()))
}

// deleteBatch is how many objects one request deletes. kube-apiserver deletes one at a time and ends a request
// after a minute, which is too short for 10,000 synced writes on a slow disk.
const deleteBatch = 1000

func (l *load) deleteAll(ctx context.Context) string {
	for range l.objects/deleteBatch + 1 {
		check(l.maps.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{Limit: deleteBatch}))
	}
	left := len(must(l.maps.List(ctx, metav1.ListOptions{})).Items)
	await(func() bool { return l.deleted.Load() > int64(l.objects) && len(l.informer.List()) == 0 })
	return fmt.Sprintf("left=%d informer=%d", left, len(l.informer.List()))
}
