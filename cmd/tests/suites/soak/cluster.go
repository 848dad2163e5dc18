package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"braid/cmd/tests/control"
	"braid/cmd/tests/history"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
)

const (
	nodes = 5
	// survivors are never restarted or replaced, so nothing hides their leaks.
	survivors   = 2
	callTimeout = 30 * time.Second
)

// prefixes alternate between windows, so that a write that takes effect after its window has ended
// does not disturb the next.
var prefixes = []string{"x/", "y/"}

func splitKeys() (keys []string) {
	for i := 1; i < bulkRegions; i++ {
		keys = append(keys, bulkPrefix(i))
	}
	for _, prefix := range prefixes {
		for _, key := range history.SplitKeys {
			keys = append(keys, prefix+key)
		}
	}
	return keys
}

func (s *soak) startCluster(ctx context.Context) (err error) {
	if _, err := exec.LookPath("strace"); err != nil {
		return fmt.Errorf("disk stalls need strace: %w", err)
	}
	if s.Net, err = netns.New(nodes); err != nil {
		return err
	}
	args := []string{"--region-replicas=3", "--region-split-keys=" + strings.Join(splitKeys(), ","), "--enable-pprof", "--corrupt-check-time=30s"}
	s.adopt(proc.NewClusterAt(s.binary, s.dir, s.Net.Places(), append(args, s.serverFlags...)...))
	s.Down, s.Survivors = s.window/4, survivors
	s.Retire = func(n *proc.Node) error { return os.RemoveAll(n.DataDir()) }
	for i, n := range s.Cluster.Nodes {
		size := int64(s.volumeMiB) << 20
		if i < survivors {
			size = 16 << 30 // never filled; a small disk would shrink memtables and WAL segments
		}
		volume, err := proc.Mount(filepath.Join(n.Dir, "volume"), size)
		if err != nil {
			return err
		}
		s.Volumes, n.Data = append(s.Volumes, volume), filepath.Join(volume.Dir, "data")
		conn, err := history.Dial(n.Endpoint(), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
		if err != nil {
			return err
		}
		s.conns = append(s.conns, conn)
	}
	return s.start(ctx)
}

// retry calls try with a random node until it succeeds or patience runs out.
func (s *soak) retry(ctx context.Context, what string, try func(context.Context, *grpc.ClientConn) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.patience)
	defer cancel()
	var last error
	err := proc.Poll(ctx, 500*time.Millisecond, func() (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		last = try(ctx, s.conns[rand.IntN(nodes)])
		return last == nil, nil
	})
	if err != nil {
		return fmt.Errorf("failed to %s: %w", what, errors.Join(last, err))
	}
	return nil
}

// awaitRecovery waits until every node can write to the bulk regions, and returns the last revision written.
func (s *soak) awaitRecovery(ctx context.Context, diskWasFull bool) (rev int64, err error) {
	txn := &pb.TxnRequest{}
	for i := range bulkRegions {
		txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: []byte(bulkPrefix(i) + "probe")}))
	}
	if err := s.checkRunning(); err != nil {
		return 0, err
	}
	for i, conn := range s.conns {
		err := s.retry(ctx, "write through "+s.Cluster.Nodes[i].Name, func(ctx context.Context, _ *grpc.ClientConn) error {
			if err := s.disarm(ctx, conn, diskWasFull); err != nil {
				return err
			}
			resp, err := pb.NewKVClient(conn).Txn(ctx, txn)
			rev = resp.GetHeader().GetRevision()
			return err
		})
		if err != nil {
			return 0, err
		}
	}
	return rev, nil
}

// disarm clears alarms as an operator would. Any but NOSPACE after a full disk is a failure.
func (s *soak) disarm(ctx context.Context, conn *grpc.ClientConn, diskWasFull bool) error {
	maintenance := pb.NewMaintenanceClient(conn)
	resp, err := maintenance.Alarm(ctx, &pb.AlarmRequest{})
	for _, a := range resp.GetAlarms() {
		if a.Alarm != pb.AlarmType_NOSPACE || !diskWasFull {
			s.fail(fmt.Errorf("unexpected alarm %v", a))
		}
		if _, err := maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm}); err != nil {
			return err
		}
		s.alarms++
	}
	return err
}

// restorePlacement moves replicas back to where they were at first. The scheduler does not
// balance regions this small, so replacements would pile them up on the survivors, which would look like a leak.
func (s *soak) restorePlacement(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.patience)
	defer cancel()
	var last error // a move is refused while the region has another
	err := proc.Poll(ctx, time.Second, func() (bool, error) {
		now, err := s.Find(ctx)
		if err != nil {
			return false, err
		}
		restored := true
		for _, region := range s.placement.Regions() {
			have, want := now[region].Voters, s.placement[region].Voters
			from := slices.IndexFunc(have, func(n int) bool { return !slices.Contains(want, n) })
			to := slices.IndexFunc(want, func(n int) bool { return !slices.Contains(have, n) })
			if from >= 0 && to >= 0 {
				last = control.Braid{Cluster: s.Cluster}.StartMove(ctx, region, have[from], want[to])
			}
			restored = restored && from < 0 && to < 0
		}
		return restored, nil
	})
	if err != nil {
		return fmt.Errorf("failed to move replicas back: %w", errors.Join(last, err))
	}
	return nil
}
