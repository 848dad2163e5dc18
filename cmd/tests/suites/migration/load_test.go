package migration

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/time/rate"

	"braid/cmd/tests/kube"
	tc "braid/cmd/tests/testcluster"
)

const (
	configMaps      = "/api/v1/namespaces/default/configmaps"
	configMapPrefix = "/registry/configmaps/default/"
	keptPrefix      = "/kept/"

	apiWriters, storeWriters, keptLeases = 16, 4, 20

	keptTTL        = 10 * time.Second
	expiringTTL    = 15 * time.Second // also of Kubernetes events
	expiringRate   = 4                // per second, of each kind
	requestTimeout = 30 * time.Second
)

// writer sends one request at a time. Its goroutine owns the results until the load stops.
type writer struct {
	kind      string
	writes    []change
	lifetimes []lifetime
	failures  map[string]int
	pause     time.Duration // the longest time without an acknowledgement
	pauseFrom time.Time
}

// load writes through the proxy and through kube-apiserver.
type load struct {
	writers []*writer
	stop    func()       // waits for a last acknowledgement of each writer
	dropped atomic.Int64 // kept leases that clientv3 gave up
}

func startLoad(t *testing.T, api *kube.API, client *clientv3.Client) *load {
	l := &load{}
	var stopping atomic.Bool
	var wg sync.WaitGroup
	l.stop = func() { stopping.Store(true); wg.Wait() }
	t.Cleanup(l.stop)
	start := func(kind string, perSecond float64, write func(ctx context.Context, w *writer, name string) error) {
		w, id := &writer{kind: kind, failures: map[string]int{}}, len(l.writers)
		l.writers = append(l.writers, w)
		wg.Go(func() { w.run(t.Context(), id, perSecond, &stopping, write) })
	}
	for range apiWriters {
		start("ConfigMaps", float64(*writeRate)/apiWriters, (&configMapCycle{api: api}).next)
	}
	for range storeWriters {
		start("clientv3 puts", float64(*writeRate)/4/storeWriters, func(ctx context.Context, w *writer, name string) error {
			return w.put(ctx, client, "/direct/"+name)
		})
	}
	start("Kubernetes events", expiringRate, func(ctx context.Context, w *writer, name string) error {
		from := time.Now()
		err := api.Do(ctx, http.MethodPost, "/api/v1/namespaces/default/events",
			kube.Object{"metadata": kube.Object{"name": name}, "involvedObject": kube.Object{"namespace": "default"}}, nil)
		if err == nil {
			w.lifetimes = append(w.lifetimes, lifetime{"/registry/events/default/" + name, from, from.Add(expiringTTL)})
		}
		return err
	})
	start("unrenewed leases", expiringRate, func(ctx context.Context, w *writer, name string) error {
		from := time.Now()
		lease, err := client.Grant(ctx, int64(expiringTTL.Seconds()))
		if err != nil {
			return err
		}
		if err = w.put(ctx, client, "/expiring/"+name, clientv3.WithLease(lease.ID)); err == nil {
			w.lifetimes = append(w.lifetimes, lifetime{"/expiring/" + name, from, from.Add(expiringTTL)})
		}
		return err
	})
	l.keepLeases(t, client)
	return l
}

func (l *load) keepLeases(t *testing.T, client *clientv3.Client) {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for i := range keptLeases {
		lease, err := client.Grant(t.Context(), int64(keptTTL.Seconds()))
		tc.Must(t, err)
		_, err = client.Put(t.Context(), fmt.Sprint(keptPrefix, i), "", clientv3.WithLease(lease.ID))
		tc.Must(t, err)
		renewals, err := client.KeepAlive(t.Context(), lease.ID)
		tc.Must(t, err)
		wg.Go(func() {
			for range renewals {
			}
			l.dropped.Add(1)
		})
	}
}

// varying matches what differs between failures of one kind.
var varying = regexp.MustCompile(`w\d+-\d+|127\.0\.0\.1:\d+|"kind":"Status".*"message":|,"code":\d+`)

// run gives each request a new name, because a failed one may have been executed.
func (w *writer) run(ctx context.Context, id int, perSecond float64, stopping *atomic.Bool, write func(context.Context, *writer, string) error) {
	limit, acknowledged := rate.NewLimiter(rate.Limit(perSecond), 1), time.Now()
	for i := 0; limit.Wait(ctx) == nil; i++ {
		request, cancel := context.WithTimeout(ctx, requestTimeout)
		err := write(request, w, fmt.Sprintf("w%d-%d", id, i))
		cancel()
		pause := time.Since(acknowledged)
		if pause > w.pause {
			w.pause, w.pauseFrom = pause, acknowledged
		}
		if err == nil {
			acknowledged = time.Now()
		} else {
			w.failures[strings.TrimSpace(varying.ReplaceAllString(err.Error(), ""))]++
		}
		if stopping.Load() && (err == nil || pause > requestTimeout) {
			return
		}
	}
}

func (w *writer) put(ctx context.Context, client *clientv3.Client, key string, options ...clientv3.OpOption) error {
	resp, err := client.Put(ctx, key, key, options...)
	if err == nil {
		w.writes = append(w.writes, change{key: key, revision: resp.Header.Revision})
	}
	return err
}

// configMapCycle creates a ConfigMap of 1 KiB and updates it twice. It deletes all but every tenth.
type configMapCycle struct {
	api           *kube.API
	name          string
	step, created int
}

func (c *configMapCycle) next(ctx context.Context, w *writer, name string) error {
	step := c.step
	c.step = 0 // a failure abandons the object
	data := kube.Object{"write": name, "padding": strings.Repeat("x", 1<<10)}
	var object configMap
	var err error
	switch {
	case step == 3 && c.created%10 != 0:
		if err = c.api.Do(ctx, http.MethodDelete, configMaps+"/"+c.name, nil, nil); err == nil {
			w.writes = append(w.writes, change{key: configMapPrefix + c.name, deleted: true})
		}
		return err
	case step == 1 || step == 2:
		err = c.api.Do(ctx, http.MethodPatch, configMaps+"/"+c.name, kube.Object{"data": data}, &object)
	default:
		step, c.name = 0, name
		c.created++
		err = c.api.Do(ctx, http.MethodPost, configMaps, kube.Object{"metadata": kube.Object{"name": name}, "data": data}, &object)
	}
	if err != nil {
		return err
	}
	written, err := object.change(false)
	w.writes, c.step = append(w.writes, written), step+1
	return err
}
