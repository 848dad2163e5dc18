package standby

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

// probeTimeout ends a request that the test can do without.
const probeTimeout = 2 * time.Second

// writers put new keys straight to every member of both clusters, whether or not it should take them.
type writers struct {
	s     *standby
	stops []func()

	mu                  sync.Mutex
	onSource, onStandby []write // the acknowledged ones
}

type write struct {
	key       string
	rev       int64
	call, ack time.Time
}

func (s *standby) startWriters() *writers {
	s.T.Helper()
	w := &writers{s: s}
	w.start("source", s.source, &w.onSource)
	w.start("standby", s.cluster, &w.onStandby)
	w.awaitWrite(&w.onSource)
	return w
}

func (w *writers) start(side string, c *cluster, acknowledged *[]write) {
	for _, n := range c.Nodes {
		client, count := c.Client(n), 0
		w.stops = append(w.stops, repeat(c.T, func(ctx context.Context) error {
			count++
			put := write{key: fmt.Sprintf("/writers/%s/%s/%d", side, n.Name, count), call: time.Now()}
			putCtx, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			if resp, err := client.Put(putCtx, put.key, ""); err == nil {
				put.rev, put.ack = resp.Header.Revision, time.Now()
				w.mu.Lock()
				*acknowledged = append(*acknowledged, put)
				w.mu.Unlock()
			}
			return proc.Wait(ctx, 20*time.Millisecond)
		}))
	}
}

// awaitWrite waits until one side acknowledges a write that began from now on.
func (w *writers) awaitWrite(acknowledged *[]write) {
	w.s.T.Helper()
	now := time.Now()
	bounds.Eventually(w.s.T, "waiting for a write", func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if n := len(*acknowledged); n == 0 || (*acknowledged)[n-1].call.Before(now) {
			return errors.New("none was acknowledged")
		}
		return nil
	})
}

// checkOnlySource checks that the source takes writes, and that the standby has taken none.
func (w *writers) checkOnlySource() {
	w.s.T.Helper()
	w.s.checkSourceServes()
	w.awaitWrite(&w.onSource)
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.onStandby) > 0 {
		w.s.T.Fatalf("the standby acknowledged %+v without a promotion", w.onStandby[0])
	}
}

// checkMoved stops the writers after a promotion. The promoted cluster must have all that the source has or
// acknowledged, and the clusters must never have been writable together.
func (w *writers) checkMoved() {
	t := w.s.T
	t.Helper()
	w.s.checkPromoted()
	w.awaitWrite(&w.onStandby)
	var stopping sync.WaitGroup
	for _, stop := range w.stops {
		stopping.Go(stop)
	}
	stopping.Wait()

	w.s.sync()
	stored := map[string]int64{}
	for _, kv := range w.s.get("/writers/", clientv3.WithPrefix()).Kvs {
		stored[string(kv.Key)] = kv.ModRevision
	}
	last := w.s.source.sync()
	for _, kv := range w.s.source.get("/writers/", clientv3.WithPrefix()).Kvs {
		if rev := stored[string(kv.Key)]; rev != kv.ModRevision {
			t.Fatalf("%s has revision %d on the source, and %d on the promoted cluster", kv.Key, kv.ModRevision, rev)
		}
	}
	for key, rev := range stored {
		if strings.HasPrefix(key, "/writers/standby/") != (rev > last) {
			t.Fatalf("%s has revision %d, and the source ends at %d", key, rev, last)
		}
	}
	first := w.onStandby[0]
	for _, put := range w.onSource {
		if put.call.After(first.ack) {
			t.Fatalf("the source took %+v after the standby had taken %+v", put, first)
		}
	}
	for _, put := range append(w.onSource, w.onStandby...) {
		if stored[put.key] != put.rev {
			t.Fatalf("%s was acknowledged at revision %d, and has %d on the promoted cluster", put.key, put.rev, stored[put.key])
		}
	}
	t.Logf("%d writes on the source through revision %d, then %d on the promoted cluster", len(w.onSource), last, len(w.onStandby))
}
