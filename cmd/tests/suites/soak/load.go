package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"braid/cmd/tests/proc"
)

const (
	bulkRegions    = 5
	bulkKeys       = 50 * bulkRegions
	bulkValueBytes = 64 << 10
	leaseTTL       = 10 * time.Second
)

func bulkPrefix(region int) string { return fmt.Sprintf("bulk%d/", region) }

func bulkKey(i int) string { return fmt.Sprintf("%s%012d", bulkPrefix(i%bulkRegions), i) }

func putOp(r *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
}

func deleteOp(key, end string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}}
}

// bulkWriter turns over memtables, table files and WAL segments. Each write replaces the oldest key
// by a new one, so live data is constant and whatever is kept per key or version grows.
type bulkWriter struct {
	*soak
	random *rand.ChaCha8
	next   int
}

func newBulkWriter(s *soak) *bulkWriter {
	return &bulkWriter{soak: s, random: rand.NewChaCha8([32]byte{}), next: bulkKeys}
}

// write replaces n keys in one transaction, and returns the last put.
func (b *bulkWriter) write(ctx context.Context, n int) (put *pb.PutRequest, rev int64, err error) {
	txn := &pb.TxnRequest{}
	for range n {
		put = &pb.PutRequest{Key: []byte(bulkKey(b.next)), Value: make([]byte, bulkValueBytes)}
		_, _ = b.random.Read(put.Value) // never fails
		txn.Success = append(txn.Success, putOp(put), deleteOp(bulkKey(b.next-bulkKeys), ""))
		b.next++
	}
	err = b.retry(ctx, "write bulk data", func(ctx context.Context, conn *grpc.ClientConn) error {
		resp, err := pb.NewKVClient(conn).Txn(ctx, txn)
		rev = resp.GetHeader().GetRevision()
		return err
	})
	return put, rev, err
}

// warmUp writes a fifth of the warm-up data at full speed, and returns the last revision.
func (b *bulkWriter) warmUp(ctx context.Context) (rev int64, err error) {
	for range max(1, b.warmUpMiB/5) {
		if _, rev, err = b.write(ctx, mib/bulkValueBytes); err != nil {
			return 0, err
		}
	}
	log.Printf("warm-up: wrote %d MiB", (b.next-bulkKeys)*bulkValueBytes/mib)
	return rev, nil
}

func (b *bulkWriter) writeAndCheck(ctx context.Context) error {
	put, rev, err := b.write(ctx, 1)
	if err != nil {
		return err
	}
	if err := b.await(ctx, "a bulk write's event", func() bool { return b.mirror.revision() >= rev }); err != nil {
		return err
	}
	// An attempt that timed out may have written the same value again.
	if got := b.mirror.get(string(put.Key)); len(got) == 0 || got[0].ModRevision < rev || !bytes.Equal(got[0].Value, put.Value) {
		b.fail(fmt.Errorf("%s was acknowledged at revision %d, but the watches show %.200s", put.Key, rev, got))
	}
	b.bulkWrites.Add(1)
	return nil
}

// useLease attaches keys in two regions to a new lease, renews it for a while, and then revokes or
// abandons it. The keys must vanish together, and not while a renewal still covers them.
func (s *soak) useLease(ctx context.Context) error {
	var (
		id, rev   int64
		keys      []string
		safeUntil time.Time
	)
	err := s.retry(ctx, "attach keys to a lease", func(ctx context.Context, conn *grpc.ClientConn) error {
		safeUntil = time.Now().Add(leaseTTL)
		lease, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64(leaseTTL.Seconds())})
		if err != nil {
			return err
		}
		id, keys = lease.ID, nil
		txn := &pb.TxnRequest{}
		for i, region := range rand.Perm(bulkRegions)[:2] {
			keys = append(keys, fmt.Sprintf("%slease/%x", bulkPrefix(region), id))
			txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: []byte(keys[i]), Lease: id}))
		}
		resp, err := pb.NewKVClient(conn).Txn(ctx, txn)
		rev = resp.GetHeader().GetRevision()
		return err
	})
	if err != nil {
		return err
	}
	if err := s.await(ctx, "a leased key's event", func() bool { return s.mirror.revision() >= rev }); err != nil {
		return err
	}
	gone := func() bool {
		left := len(s.mirror.get(keys...))
		if early := time.Until(safeUntil); left == 1 || left == 0 && early > 0 {
			s.fail(fmt.Errorf("lease %x has %d of 2 keys, %v before it may expire", id, left, early))
		}
		return left < 2
	}
	for n := rand.IntN(8); n > 0 && proc.Wait(ctx, leaseTTL/5) == nil && !gone(); n-- {
		if sent := time.Now(); s.renew(ctx, id) {
			safeUntil = sent.Add(leaseTTL)
		}
	}
	if rand.IntN(2) == 0 {
		safeUntil = time.Now()
		err := s.retry(ctx, "revoke a lease", func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := pb.NewLeaseClient(conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
			if errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
				return nil
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	if err := s.await(ctx, fmt.Sprintf("the keys of lease %x to be deleted", id), gone); err != nil {
		return err
	}
	s.leases.Add(1)
	return nil
}

// renew reports whether one keepalive through a random node succeeded.
func (s *soak) renew(ctx context.Context, id int64) bool {
	ctx, cancel := context.WithTimeout(ctx, leaseTTL/5)
	defer cancel()
	stream, err := pb.NewLeaseClient(s.conns[rand.IntN(nodes)]).LeaseKeepAlive(ctx)
	if err != nil || stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) != nil {
		return false
	}
	resp, err := stream.Recv()
	return err == nil && resp.TTL > 0
}

// awaitNoLeases covers the leases whose grant or keys were never acknowledged.
func (s *soak) awaitNoLeases(ctx context.Context) error {
	err := s.retry(ctx, "see all leases expire", func(ctx context.Context, conn *grpc.ClientConn) error {
		resp, err := pb.NewLeaseClient(conn).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
		if n := len(resp.GetLeases()); n > 0 {
			return fmt.Errorf("%d remain", n)
		}
		return err
	})
	if err != nil {
		return err
	}
	all, err := s.readAll(ctx, 0, 0)
	for _, kv := range all.GetKvs() {
		if kv.Lease != 0 {
			return fmt.Errorf("%s outlived its lease", kv.Key)
		}
	}
	return err
}
