package gateway_test

import (
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/gateway"
)

func TestKeysAreObservedWithTheirWait(t *testing.T) {
	const writes = 40 // more than the smallest window
	var reads, written, waited atomic.Int64
	f, disk := startBusy(t, func(c *gateway.Config) {
		c.ObserveKey = func(key []byte, write bool, wait time.Duration) {
			switch {
			case string(key) != "k":
				t.Errorf("observed %q", key)
			case write:
				written.Add(1)
			default:
				reads.Add(1)
			}
			waited.Add(int64(wait))
		}
	})
	var wg sync.WaitGroup
	for i := range writes {
		wg.Go(func() {
			if err := write(t.Context(), f.kv, i, nil); err != nil {
				t.Error(err)
			}
		})
	}
	f.until("every write to reach the disk", func() bool { return disk.waiting.Load() == writes })
	close(disk.open)
	wg.Wait()
	get := &pb.RangeRequest{Key: []byte("k")}
	_, rangeErr := f.kv.Range(t.Context(), get)
	_, txnErr := f.kv.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: get}}}})
	stream, err := f.kv.RangeStream(t.Context(), get)
	for err == nil {
		_, err = stream.Recv()
	}
	if rangeErr != nil || txnErr != nil || err != io.EOF {
		t.Fatal(rangeErr, txnErr, err)
	}
	if got, want := fmt.Sprint(reads.Load(), written.Load(), waited.Load() > 0), fmt.Sprint(3, writes, true); got != want {
		t.Errorf("reads, writes and any wait: got %s, want %s", got, want)
	}
}

type unitMeter struct {
	observing atomic.Bool
	units     atomic.Int64
}

func (m *unitMeter) Observing() bool                    { return m.observing.Load() }
func (m *unitMeter) ObserveUnits(_ []byte, units int64) { m.units.Add(units) }

func TestUnitsAreObservedWithoutARate(t *testing.T) {
	meter := &unitMeter{}
	kv := pb.NewKVClient(start(t, func(c *gateway.Config) { c.Units = meter }).conn)
	put, get := &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 40<<10)}, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
	want := func(what string, units int64, err error) {
		t.Helper()
		if got := meter.units.Swap(0); got != units || err != nil {
			t.Errorf("%s: %d units, want %d; %v", what, got, units, err)
		}
	}
	_, err := kv.Put(t.Context(), put)
	want("unobserved", 0, err)
	meter.observing.Store(true)
	_, err = kv.Put(t.Context(), put)
	want("put", 11, err)
	_, err = kv.Range(t.Context(), get)
	want("range", 11, err)
	stream, err := kv.RangeStream(t.Context(), get)
	for err == nil {
		_, err = stream.Recv()
	}
	if got := meter.units.Load(); err != io.EOF || got < 11 || got > 12 { // the header may come in a chunk of its own
		t.Errorf("stream: %d units, %v", got, err)
	}
}
