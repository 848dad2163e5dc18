package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"braid/cmd/tests/control"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/history"
	"braid/cmd/tests/proc"
)

// slowCallTimeout is the longest deadline of the traffic where the cluster's speed is not judged.
const slowCallTimeout = 5 * time.Second

// soak is a long run on one cluster. Background load uses only options, conns, mirror and the atomic counters.
type soak struct {
	driver
	conns     []*grpc.ClientConn // by node
	mirror    *mirror
	placement control.Leaders // at the start
	samples   []sample

	injected           map[fault.Kind]int
	alarms             int
	bulkWrites, leases atomic.Int64
}

func runSoak(ctx context.Context, o options) (err error) {
	s := &soak{driver: driver{options: o}}
	defer func() {
		keepData := err != nil && ctx.Err() == nil
		for _, conn := range s.conns {
			err = errors.Join(err, conn.Close())
		}
		err = errors.Join(err, s.close(keepData))
	}()
	if err := s.startCluster(ctx); err != nil {
		return err
	}
	return s.verdict(s.run(ctx))
}

func (s *soak) run(ctx context.Context) error {
	bulk := newBulkWriter(s)
	for range 4 {
		rev, err := bulk.warmUp(ctx)
		if err == nil {
			err = s.compact(ctx, rev, true)
		}
		if err != nil {
			return err
		}
	}
	first, err := s.readAll(ctx, 0, 0)
	if err != nil {
		return err
	}
	s.mirror, s.injected = newMirror(first), map[fault.Kind]int{}

	loadCtx, stop := context.WithCancelCause(ctx)
	var load sync.WaitGroup
	repeat := func(pause time.Duration, step func(context.Context) error) {
		load.Go(func() { stop(proc.Poll(loadCtx, pause, func() (bool, error) { return false, step(loadCtx) })) })
	}
	for node := range nodes {
		repeat(500*time.Millisecond, func(ctx context.Context) error { return s.watch(ctx, node) })
		repeat(time.Second, s.useLease)
	}
	_, err = bulk.warmUp(loadCtx) // the last fifth fills the caches of watch events
	repeat(8*time.Second/time.Duration(s.rate), bulk.writeAndCheck)
	began := time.Now()
	for i := 0; err == nil && time.Since(began) < s.duration; i++ {
		if err = s.runWindow(loadCtx, i); err == nil {
			err = s.sample(loadCtx, time.Since(began))
		}
	}
	err = errors.Join(context.Cause(loadCtx), err)
	stop(nil)
	load.Wait()
	s.report(time.Since(began))
	if err == nil {
		err = s.awaitNoLeases(ctx)
	}
	return err
}

// soakWindow runs on an empty prefix beside the background load, and takes the server's history from the watches.
type soakWindow struct {
	*soak
	keys           history.Window
	kind           fault.Kind
	began, faulted time.Time
	recovery       time.Duration
	compaction     errgroup.Group
}

// runWindow runs checked traffic through one fault and one compaction.
func (s *soak) runWindow(ctx context.Context, i int) (err error) {
	w := &soakWindow{soak: s, kind: s.faults[i%len(s.faults)], began: time.Now()}
	w.keys, err = s.openWindow(ctx, prefixes[i%len(prefixes)])
	if err != nil {
		return err
	}
	traffic := history.NewTraffic(s.Cluster.Endpoints(), s.seed+uint64(i), s.plant)
	traffic.Window, traffic.Gap, traffic.Timeout = w.keys, history.Clients*time.Second/time.Duration(s.rate), slowCallTimeout
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		_ = w.compaction.Wait() // afterFault has reported its error, or the window has failed before
	}()
	if err := s.drive(ctx, fmt.Sprint("window-", i+1), w.kind, traffic, w); err != nil {
		return err
	}
	log.Printf("window %d, %s: fault and recovery took %.1fs; %d calls checked through revision %d",
		i+1, w.kind, w.recovery.Seconds(), len(traffic.Ops()), s.mirror.revision())
	return nil
}

func (w *soakWindow) beforeFault(ctx context.Context, leaders control.Leaders) error {
	if w.placement == nil {
		w.placement = leaders
	}
	w.compaction.Go(func() error { return w.compact(ctx, w.keys.Base, false) })
	w.faulted = time.Now()
	return nil
}

func (w *soakWindow) afterFault(ctx context.Context) error {
	w.injected[w.kind]++
	if err := w.compaction.Wait(); ctx.Err() != nil {
		return ctx.Err()
	} else if err != nil {
		w.fail(fmt.Errorf("%s: %w", w.kind, err))
	}
	if _, err := w.awaitRecovery(ctx, w.kind == fault.FillDisk); err != nil {
		return err
	}
	w.recovery = time.Since(w.faulted)
	if err := w.restorePlacement(ctx); err != nil {
		w.fail(err)
	}
	return proc.Wait(ctx, w.window-time.Since(w.began))
}

// check also compares one node's keys with the watches.
func (w *soakWindow) check(ctx context.Context, ops []*history.Op) (*history.History, []string, error) {
	last, err := w.awaitRecovery(ctx, w.kind == fault.FillDisk) // all calls have returned before this revision
	if err != nil {
		return nil, nil, err
	}
	if err := w.awaitWatchers(ctx, last); err != nil {
		return nil, nil, err
	}
	rev, keys, events := w.mirror.snapshot()
	node := w.Rand.IntN(nodes)
	resp, err := w.readAll(ctx, node, rev)
	if err != nil {
		return nil, nil, err
	}
	if err := sameKeys(resp.Kvs, keys); err != nil {
		w.fail(fmt.Errorf("n%d at revision %d: %w", node+1, rev, err))
	}
	h, violations := w.keys.Project(ops, events)
	return h, slices.Concat(violations, history.CheckOrder(h), history.CheckKeys(h, w.patience)), nil
}

// openWindow empties a prefix and waits until the watchers no longer need older revisions.
func (s *soak) openWindow(ctx context.Context, prefix string) (history.Window, error) {
	w := history.Window{Prefix: prefix}
	// The guard keeps an attempt that timed out from taking effect inside the window.
	guard, id := []byte("window"), fmt.Appendf(nil, "%020d", s.mirror.revision())
	put := putOp(&pb.PutRequest{Key: guard, Value: id})
	txn := &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: guard, Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: id}}},
		Failure: []*pb.RequestOp{put, deleteOp(prefix, clientv3.GetPrefixRangeEnd(prefix))},
	}
	err := s.retry(ctx, "empty "+prefix, func(ctx context.Context, conn *grpc.ClientConn) error {
		resp, err := pb.NewKVClient(conn).Txn(ctx, txn)
		w.Base = resp.GetHeader().GetRevision()
		return err
	})
	if err == nil {
		err = s.awaitWatchers(ctx, w.Base)
	}
	if err == nil {
		s.mirror.trim(w.Base)
	}
	return w, err
}

func (s *soak) compact(ctx context.Context, rev int64, physical bool) error {
	return s.retry(ctx, "compact", func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewKVClient(conn).Compact(ctx, &pb.CompactionRequest{Revision: rev, Physical: physical})
		if errors.Is(err, rpctypes.ErrGRPCCompacted) {
			return nil // by an earlier attempt
		}
		return err
	})
}

func (s *soak) readAll(ctx context.Context, node int, rev int64) (resp *pb.RangeResponse, err error) {
	err = s.retry(ctx, "read all keys", func(ctx context.Context, _ *grpc.ClientConn) (err error) {
		resp, err = pb.NewKVClient(s.conns[node]).Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: rev})
		return err
	})
	return resp, err
}

func (s *soak) report(elapsed time.Duration) {
	fmt.Printf("\n%v, %d windows, revision %d: %v, %d MiB of bulk writes, %d leases, %d alarms disarmed\n",
		elapsed.Round(time.Second), len(s.samples), s.mirror.revision(), s.tally, s.bulkWrites.Load()*bulkValueBytes>>20, s.leases.Load(), s.alarms)
	for _, kind := range slices.Sorted(maps.Keys(s.injected)) {
		fmt.Printf("%4d %s\n", s.injected[kind], kind)
	}
	grown := compareUsage(os.Stdout, s.samples)
	switch {
	case s.duration < judgedMin:
		fmt.Printf("resource use is not judged in runs under %v\n", judgedMin)
	case len(s.samples) < samplesMin:
		s.fail(fmt.Errorf("%d windows are too few to judge resource use", len(s.samples)))
	case len(grown) > 0:
		s.fail(fmt.Errorf("resource use is not flat: %q", grown))
	default:
		fmt.Println("resource use is flat")
	}
}
