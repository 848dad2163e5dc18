package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"braid/internal/backoff"
)

// anySize lifts gRPC's limit on responses.
var anySize = grpc.MaxCallRecvMsgSize(math.MaxInt32)

// write applies change if the key has its cached revision. Like an API server, it otherwise reads
// the key and tries again. Only the successful attempt counts as a write. The caller holds o.mu.
func (t *trial) write(ctx context.Context, j job, op int, r resource, key string, o *object, change *pb.RequestOp) error {
	kv, name := pb.NewKVClient(t.conn(r, j.server()).ActiveConnection()), []byte(key)
	for op != opPodDelete || o.revision != 0 {
		resp, err := kv.Txn(ctx, &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: name, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: o.revision}}},
			Success: []*pb.RequestOp{change},
			Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: name}}}},
		})
		if t.checked != nil {
			t.checked.wrote(r, name, resp, err)
		}
		if err != nil {
			return err
		}
		if resp.Succeeded {
			o.revision = resp.GetHeader().GetRevision()
			t.revision.Store(o.revision)
			t.written[r].Add(1)
			t.record(op, j)
			break
		}
		t.record(opConflict, j)
		o.revision = 0
		for _, read := range resp.Responses {
			for _, current := range read.GetResponseRange().GetKvs() {
				o.revision = current.ModRevision
			}
		}
	}
	return nil
}

// updater returns a sender that updates all objects of a kind in turn, in scattered order.
func (t *trial) updater(r resource, op int) func(context.Context, job) error {
	count := int64(t.opts.count(r, t.nodes))
	first := rand.Int64N(count)
	return func(ctx context.Context, j job) error {
		i := int(scatter(first+j.n, count))
		o := t.objects[r][i]
		o.mu.Lock()
		defer o.mu.Unlock()
		key := t.opts.key(r, i, o.generation)
		return t.write(ctx, j, op, r, key, o, t.put(r, key, j.due, 0))
	}
}

// replacePod deletes a pod and then creates one with a new name.
func (t *trial) replacePod(ctx context.Context, j job) error {
	i := rand.IntN(t.opts.count(kubePods, t.nodes))
	o := t.objects[kubePods][i]
	o.mu.Lock()
	defer o.mu.Unlock()
	key := t.opts.key(kubePods, i, o.generation)
	del := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key)}}}
	if err := t.write(ctx, j, opPodDelete, kubePods, key, o, del); err != nil {
		return err
	}
	o.revision, o.generation = 0, o.generation+1
	key, j.due = t.opts.key(kubePods, i, o.generation), t.now()
	return t.write(ctx, j, opPodCreate, kubePods, key, o, t.put(kubePods, key, j.due, 0))
}

func (t *trial) createEvent(ctx context.Context, j job) error {
	lease, err := t.leases[j.server()].get(ctx, t.conn(kubeEvents, j.server()))
	if err != nil {
		return err
	}
	key := t.opts.key(kubeEvents, rand.IntN(t.nodes), int(t.events.Add(1)))
	return t.write(ctx, j, opEvent, kubeEvents, key, &object{}, t.put(kubeEvents, key, j.due, lease))
}

// podList is an API server's position in a paged list.
type podList struct {
	mu       sync.Mutex
	from     string
	revision int64
}

// listPods reads the next page. After a compaction the list continues at the current revision.
func (t *trial) listPods(ctx context.Context, j job) error {
	l := &t.lists[j.server()]
	l.mu.Lock()
	defer l.mu.Unlock()
	end := t.opts.key(kubePods, t.opts.count(kubePods, t.nodes), 0)
	for {
		resp, err := t.conn(kubePods, j.server()).Get(ctx, l.from, clientv3.WithRange(end), clientv3.WithLimit(listPage), clientv3.WithRev(l.revision))
		if errors.Is(err, rpctypes.ErrCompacted) && l.revision != 0 {
			l.revision = 0
			continue
		}
		if err != nil {
			return err
		}
		if l.revision == 0 {
			l.revision = resp.Header.Revision
		}
		if resp.More && len(resp.Kvs) > 0 {
			l.from = string(resp.Kvs[len(resp.Kvs)-1].Key) + "\x00"
		} else {
			l.from, l.revision = t.opts.key(kubePods, 0, 0), 0
		}
		t.record(opList, j)
		return nil
	}
}

// start opens a watch for every API server and kind, and starts the trial's clock.
func (t *trial) start(ctx context.Context) (unwatch func(), err error) {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	timeout := time.AfterFunc(t.opts.Timeout, cancel)
	watches, err := t.openWatches(ctx)
	if !timeout.Stop() {
		err = context.DeadlineExceeded
	}
	if err != nil {
		cancel()
		return nil, err
	}
	t.base = time.Now()
	var wg sync.WaitGroup
	for _, w := range watches {
		wg.Go(func() {
			if t.checked != nil {
				t.receiveChecked(ctx, w)
			} else if err := t.receive(w); ctx.Err() == nil {
				t.fail("watch: " + errorText(err))
			}
		})
	}
	return func() { cancel(); wg.Wait() }, nil
}

// kubeWatch is the stream of one watcher of a kind.
type kubeWatch struct {
	kind    resource
	watcher int
	from    int64 // revision
	conn    *clientv3.Client
	stream  pb.Watch_WatchClient
}

func (t *trial) openWatches(ctx context.Context) (watches []kubeWatch, err error) {
	head, err := t.conns[0].Get(ctx, t.opts.Prefix)
	if err != nil {
		return nil, err
	}
	t.revision.Store(head.Header.Revision)
	t.compactTo.Store(head.Header.Revision)
	for r := range resourceCount {
		for watcher := range t.opts.watchers(r) {
			w := kubeWatch{kind: r, watcher: watcher, from: head.Header.Revision + 1, conn: t.conns[len(watches)%len(t.conns)]}
			if err := t.openWatch(ctx, &w); err != nil {
				return nil, err
			}
			watches = append(watches, w)
		}
	}
	return watches, nil
}

// openWatch uses a plain stream, which costs the load generator less than clientv3's watchers.
func (t *trial) openWatch(ctx context.Context, w *kubeWatch) (err error) {
	w.stream, err = pb.NewWatchClient(w.conn.ActiveConnection()).Watch(ctx, anySize)
	if err != nil {
		return err
	}
	dir := t.opts.Prefix + resources[w.kind].dir
	err = w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
		Key: []byte(dir), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(dir)), StartRevision: w.from, PrevKv: !t.opts.NoPrevKV, ProgressNotify: true,
	}}})
	if err != nil && !errors.Is(err, io.EOF) { // after EOF, Recv returns the reason
		return err
	}
	_, err = nextEvents(w.stream)
	return err
}

func nextEvents(stream pb.Watch_WatchClient) (*pb.WatchResponse, error) {
	resp, err := stream.Recv()
	if resp.GetCompactRevision() != 0 {
		err = rpctypes.ErrCompacted
	} else if resp.GetCanceled() {
		err = fmt.Errorf("canceled: %s", resp.CancelReason)
	}
	return resp, err
}

// receive measures the lag of puts until the stream fails. Deletes carry no time and are only counted.
func (t *trial) receive(w kubeWatch) error {
	r, server := w.kind, w.watcher
	for {
		resp, err := nextEvents(w.stream)
		if err != nil {
			return err
		}
		if t.checked != nil {
			t.received(w, resp)
		}
		for _, e := range resp.Events {
			if !t.opts.NoPrevKV && e.PrevKv == nil && e.Kv.GetVersion() != 1 {
				t.fail("watch: event without prev_kv")
			}
			if value := e.Kv.GetValue(); len(value) >= stampSize {
				t.record(opWatch, job{n: int64(server), due: time.Duration(binary.BigEndian.Uint64(value))})
			} else if r == kubeEvents {
				continue // an expiry, not one of the trial's writes
			}
			t.delivered[r][server].Add(1)
		}
	}
}

// awaitEvents waits until every watch has every acknowledged write, so that a stalled watch fails the trial.
func (t *trial) awaitEvents(ctx context.Context) {
	deadline := t.now() + t.opts.Timeout
	for r := range resourceCount {
		for server := range t.opts.watchers(r) {
			for t.delivered[r][server].Load() < t.written[r].Load() {
				if t.abandoned() || backoff.Sleep(ctx, 5*time.Millisecond) != nil {
					return
				}
				if t.now() > deadline {
					t.fail("watch: events were not delivered")
					break
				}
			}
		}
	}
}
