package gateway_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/gateway"
)

// busyDisk admits no write until it is opened, like a small disk whose earlier writes wait for a quorum.
type busyDisk struct {
	roomyDisk
	open    chan struct{}
	waiting atomic.Int64
}

func (d *busyDisk) AdmitWrite(ctx context.Context, _ int64) (func(), error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	d.waiting.Add(1)
	defer d.waiting.Add(-1)
	select {
	case <-d.open:
		return func() {}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func startBusy(t *testing.T, change func(*gateway.Config)) (*tightFixture, *busyDisk) {
	disk := &busyDisk{open: make(chan struct{})}
	f := &tightFixture{t: t, fixture: start(t, func(c *gateway.Config) {
		c.Disk = disk
		change(c)
	})}
	f.kv = pb.NewKVClient(f.conn)
	return f, disk
}

// write sends a put, in a transaction if i is odd.
func write(ctx context.Context, kv pb.KVClient, i int, value []byte) (err error) {
	put := &pb.PutRequest{Key: []byte("k"), Value: value}
	if i%2 == 0 {
		_, err = kv.Put(ctx, put)
	} else {
		_, err = kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}})
	}
	return rpctypes.Error(err)
}

func TestWritesAreAdmittedBeforeTheyWait(t *testing.T) {
	const writes, admitted = 10, 4
	f, disk := startBusy(t, func(c *gateway.Config) { c.MaxInFlight = admitted })
	results := make(chan error, writes)
	for i := range writes {
		go func() { results <- write(t.Context(), f.kv, i, nil) }()
	}
	f.until("each write to wait or return", func() bool { return int(disk.waiting.Load())+len(results) == writes })
	if n := disk.waiting.Load(); n != admitted {
		t.Fatalf("%d writes wait for the disk, want %d", n, admitted)
	}
	close(disk.open)
	for i := range writes {
		if err := <-results; (err == rpctypes.ErrTooManyRequests) != (i < writes-admitted) || (err == nil) != (i >= writes-admitted) {
			t.Errorf("result %d: %v", i, err)
		}
	}
}

func TestWaitForDiskTimesOut(t *testing.T) {
	f, _ := startBusy(t, func(c *gateway.Config) { c.RequestTimeout = 50 * time.Millisecond })
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for i := range 2 {
		if err := write(ctx, f.kv, i, nil); err != rpctypes.ErrTimeout {
			t.Errorf("write %d: got %v, want the request timeout", i, err)
		}
	}
}
