//go:build linux

package shapes

import (
	"context"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	tc "braid/cmd/tests/testcluster"
)

var watchShapes = []shape{
	{"watch and cancel", 3000, watchCounter(1), func(ctx context.Context, w *worker, _ int) error {
		ctx, cancel := context.WithCancel(ownStream(ctx, w))
		defer cancel()
		return tc.ErrOf(watch(ctx, w, w.prefix+"list/", clientv3.WithPrefix()))
	}},
	{"put with 10 watchers and previous values", 800, watchCounter(10, clientv3.WithPrevKV()), putAndReceive},
	{"watch of 20 past events", 160, func(ctx context.Context, w *worker) error {
		return errors.Join(putHistory(ctx, w), watchCounter(1)(ctx, w))
	}, func(ctx context.Context, w *worker, _ int) error {
		ctx, cancel := context.WithCancel(ownStream(ctx, w))
		defer cancel()
		return receive(w.Watch(ctx, w.prefix+"counter", clientv3.WithRev(w.revision)), historyVersions)
	}},
	{"progress request", 6000, watchCounter(1), func(ctx context.Context, w *worker, _ int) error {
		if err := w.RequestProgress(ownStream(ctx, w)); err != nil {
			return err
		}
		if resp := <-w.watches[0]; !resp.IsProgressNotify() {
			return fmt.Errorf("got %+v, want progress", resp)
		}
		return nil
	}},
}

// ownStream keeps a worker's watches apart from those of others: clientv3 opens a stream for each set of headers.
func ownStream(ctx context.Context, w *worker) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "worker", fmt.Sprint(w.id))
}

// watch returns once the watcher exists.
func watch(ctx context.Context, w clientv3.Watcher, key string, opts ...clientv3.OpOption) (clientv3.WatchChan, error) {
	ch := w.Watch(ctx, key, append([]clientv3.OpOption{clientv3.WithCreatedNotify()}, opts...)...)
	if resp := <-ch; !resp.Created || resp.Err() != nil {
		return nil, fmt.Errorf("failed to watch %s: %+v", key, resp)
	}
	return ch, nil
}

func watchCounter(watchers int, opts ...clientv3.OpOption) func(context.Context, *worker) error {
	return func(ctx context.Context, w *worker) error {
		for range watchers {
			ch, err := watch(ownStream(ctx, w), w, w.prefix+"counter", opts...)
			if err != nil {
				return err
			}
			w.watches = append(w.watches, ch)
		}
		return nil
	}
}

func receive(ch clientv3.WatchChan, events int) error {
	got := 0
	for resp := range ch {
		got += len(resp.Events)
		if got >= events || resp.Err() != nil {
			return errors.Join(resp.Err(), expect("events", got, events))
		}
	}
	return expect("events before the watch ended", got, events)
}

func putAndReceive(ctx context.Context, w *worker, i int) error {
	if err := put(ctx, w, i); err != nil {
		return err
	}
	for _, ch := range w.watches {
		if err := receive(ch, 1); err != nil {
			return err
		}
	}
	return nil
}
