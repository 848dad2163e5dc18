package migration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/kube"
	"braid/cmd/tests/scrape"
)

// recording holds the events of one watch, and why it ended.
type recording struct {
	mu     sync.Mutex
	events history
	ended  error
}

func record(t *testing.T, watch func(context.Context, *recording) error) *recording {
	r := &recording{}
	var wg sync.WaitGroup
	wg.Go(func() {
		err := errors.Join(errors.New("the watch ended"), watch(t.Context(), r))
		r.mu.Lock()
		defer r.mu.Unlock()
		r.ended = err
	})
	t.Cleanup(wg.Wait)
	return r
}

func (r *recording) add(e event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, e)
}

func (r *recording) read() (history, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clip(r.events), r.ended
}

// through waits for an event at or after the revision, or for the end of the watch.
func (r *recording) through(t *testing.T, revision int64) (h history, ended error) {
	bounds().Eventually(t, "a watch", func(context.Context) error {
		if h, ended = r.read(); ended == nil && (len(h) == 0 || h[len(h)-1].revision < revision) {
			return fmt.Errorf("no event at revision %d or later", revision)
		}
		return nil
	})
	return h, ended
}

// watchStore watches all keys. It requires a leader, as kube-apiserver's watches do.
func watchStore(t *testing.T, client *clientv3.Client, first int64) *recording {
	return record(t, func(ctx context.Context, r *recording) error {
		for resp := range client.Watch(clientv3.WithRequireLeader(ctx), "", clientv3.WithPrefix(), clientv3.WithRev(first), clientv3.WithPrevKV()) {
			if err := resp.Err(); err != nil {
				return err
			}
			for _, e := range resp.Events {
				if !e.IsCreate() && e.PrevKv == nil {
					return fmt.Errorf("%s has no previous value at revision %d", e.Kv.Key, e.Kv.ModRevision)
				}
				r.add(event{change{string(e.Kv.Key), e.Kv.ModRevision, e.Type == clientv3.EventTypeDelete}, e.Kv.Version, time.Now()})
			}
		}
		return ctx.Err()
	})
}

// configMap is a ConfigMap, or the Status of a failed watch or of a delete.
type configMap struct {
	Metadata kube.Meta
	Message  string
}

func (c configMap) change(deleted bool) (change, error) {
	revision, err := strconv.ParseInt(c.Metadata.ResourceVersion, 10, 64)
	return change{configMapPrefix + c.Metadata.Name, revision, deleted}, err
}

// watchAPI watches the load's ConfigMaps in kube-apiserver's watch cache. That closes a watcher which falls 100 ms behind,
// whatever the store does. The watch resumes only if kube-apiserver has counted such a watcher.
func watchAPI(t *testing.T, api *kube.API, first int64) *recording {
	return record(t, func(ctx context.Context, r *recording) error {
		seen, closed := first-1, 0
		for {
			path := fmt.Sprintf("%s?watch=1&timeoutSeconds=86400&resourceVersion=%d", configMaps, seen)
			err := kube.Watch(ctx, api, path, func(kind string, object configMap) error {
				if kind == "ERROR" {
					return errors.New(object.Message)
				}
				c, err := object.change(kind == "DELETED")
				r.add(event{change: c})
				seen = c.revision
				return err
			})
			if err != nil {
				return err
			}
			before := closed
			if closed, err = countSlowWatchers(ctx, api); err != nil || closed == before {
				return err
			}
			t.Logf("kube-apiserver closed the watch as too slow; resuming after revision %d", seen)
		}
	})
}

// countSlowWatchers returns how many watchers of ConfigMaps kube-apiserver has closed for falling behind.
func countSlowWatchers(ctx context.Context, api *kube.API) (closed int, err error) {
	metrics, err := api.Text(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	page, err := scrape.Parse(metrics)
	closed = int(page.Named("apiserver_terminated_watchers_total").With("resource", "configmaps").Sum())
	return closed, err
}
