package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"path/filepath"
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

// writesMin is how many checked writes must succeed before a fault, and again after it.
const writesMin = 20

// soak is one run. Background load uses only options, conns, mirror and the atomic counters.
type soak struct {
	options
	fault.Runner
	conns     []*grpc.ClientConn // by node
	mirror    *mirror
	placement control.Leaders // at the start
	samples   []sample

	injected                     map[fault.Kind]int
	calls, unknown, alarms       int
	bulkWrites, leases, failures atomic.Int64
}

// fail records a failure that does not keep the run from continuing.
func (s *soak) fail(err error) {
	s.failures.Add(1)
	log.Printf("FAILURE: %.2000s", err)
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
	for _, n := range s.Cluster.Nodes {
		err = errors.Join(err, checkNode(n))
	}
	if n := s.failures.Load(); n > 0 {
		err = errors.Join(err, fmt.Errorf("%d failures are listed above", n))
	}
	return err
}

// runWindow runs checked traffic through one fault and one compaction.
func (s *soak) runWindow(ctx context.Context, i int) error {
	began, kind := time.Now(), s.faults[i%len(s.faults)]
	w, err := s.openWindow(ctx, prefixes[i%len(prefixes)])
	if err != nil {
		return err
	}
	traffic := history.NewTraffic(s.Cluster.Endpoints(), s.seed+uint64(i), "")
	traffic.Window, traffic.Gap, traffic.Timeout = w, history.Clients*time.Second/time.Duration(s.rate), 5*time.Second
	if err := traffic.Start(ctx); err != nil {
		return err
	}
	defer traffic.Stop()
	if err := s.awaitWrites(ctx, traffic); err != nil {
		return err
	}
	leaders, err := s.Find(ctx)
	if err != nil {
		return err
	}
	if i == 0 {
		s.placement = leaders
	}
	var compaction errgroup.Group
	compaction.Go(func() error { return s.compact(ctx, w.Base, false) })
	faultCtx, cancel := context.WithTimeout(ctx, s.window+s.patience)
	defer cancel()
	faulted := time.Now()
	if err := errors.Join(s.Inject(faultCtx, kind, leaders), compaction.Wait()); ctx.Err() != nil {
		return ctx.Err()
	} else if err != nil {
		s.fail(fmt.Errorf("%s: %w", kind, err))
	}
	s.injected[kind]++
	if _, err := s.awaitRecovery(ctx, kind == fault.FillDisk); err != nil {
		return fmt.Errorf("after %q: %w", kind, err)
	}
	recovered := time.Since(faulted)
	if err := s.restorePlacement(ctx); err != nil {
		s.fail(err)
	}
	if err := errors.Join(s.awaitWrites(ctx, traffic), proc.Wait(ctx, s.window-time.Since(began))); err != nil {
		return err
	}
	traffic.Stop()
	last, err := s.awaitRecovery(ctx, kind == fault.FillDisk)
	if err != nil {
		return err
	}
	if err := s.checkWindow(ctx, i, w, traffic.Ops(), last); err != nil {
		return err
	}
	log.Printf("window %d, %s: fault and recovery took %.1fs; %d calls checked through revision %d", i+1, kind, recovered.Seconds(), len(traffic.Ops()), last)
	return nil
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

func (s *soak) awaitWrites(ctx context.Context, traffic *history.Traffic) error {
	want := traffic.Acked() + writesMin
	return s.await(ctx, "checked writes to succeed", func() bool { return traffic.Acked() >= want })
}

func (s *soak) await(ctx context.Context, what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, s.patience)
	defer cancel()
	if err := proc.Poll(ctx, 50*time.Millisecond, func() (bool, error) { return done(), nil }); err != nil {
		return fmt.Errorf("waiting for %s: %w", what, err)
	}
	return nil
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

// checkWindow checks the calls, which all returned before revision last, and one node's keys against the watches.
func (s *soak) checkWindow(ctx context.Context, i int, w history.Window, ops []*history.Op, last int64) error {
	if err := s.awaitWatchers(ctx, last); err != nil {
		return err
	}
	rev, keys, events := s.mirror.snapshot()
	node := s.Rand.IntN(nodes)
	resp, err := s.readAll(ctx, node, rev)
	if err != nil {
		return err
	}
	if err := sameKeys(resp.Kvs, keys); err != nil {
		s.fail(fmt.Errorf("n%d at revision %d: %w", node+1, rev, err))
	}
	for _, op := range ops {
		if s.calls++; op.IsWrite() && !op.OK() {
			s.unknown++
		}
	}
	h, violations := w.Project(ops, events)
	if violations = slices.Concat(violations, history.CheckOrder(h), history.CheckKeys(h, s.patience)); len(violations) == 0 {
		return nil
	}
	for _, v := range violations {
		s.fail(fmt.Errorf("window %d: %s", i+1, v))
	}
	return h.Save(filepath.Join(s.dir, fmt.Sprintf("window-%d.jsonl", i+1)))
}

func (s *soak) report(elapsed time.Duration) {
	fmt.Printf("\n%v, %d windows, revision %d: %d calls checked (%d unacknowledged writes), %d MiB of bulk writes, %d leases, %d alarms disarmed\n",
		elapsed.Round(time.Second), len(s.samples), s.mirror.revision(), s.calls, s.unknown, s.bulkWrites.Load()*bulkValueBytes>>20, s.leases.Load(), s.alarms)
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
