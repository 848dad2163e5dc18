package locks

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// eagerWatcher has a large put at each revision up to last, and then ends.
type eagerWatcher struct {
	clientv3.Watcher
	last int64
	sent *atomic.Int64
}

func (w eagerWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	out, value := make(chan clientv3.WatchResponse), make([]byte, watchBytesMax/2)
	go func() {
		defer close(out)
		for rev := clientv3.OpGet(key, opts...).Rev(); rev <= w.last; rev++ {
			select {
			case out <- clientv3.WatchResponse{Events: []*clientv3.Event{{Kv: &mvccpb.KeyValue{ModRevision: rev, Value: value}}}}:
				w.sent.Add(1)
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}

func TestSlowObserverQueuesLittleAndMissesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, received := eagerWatcher{last: 100, sent: new(atomic.Int64)}, int64(0)
		for resp := range (pausingWatcher{source}).Watch(t.Context(), "leader", clientv3.WithRev(1)) {
			synctest.Wait()
			if received++; resp.Events[0].Kv.ModRevision != received || source.sent.Load() > received+3 {
				t.Fatalf("response %d has revision %d, after %d were sent", received, resp.Events[0].Kv.ModRevision, source.sent.Load())
			}
		}
		if received != source.last {
			t.Errorf("received %d of %d events", received, source.last)
		}
	})
}
