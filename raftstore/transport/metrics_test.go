package transport

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"

	"braid/internal/raftid"
)

func TestSnapshotMetrics(t *testing.T) {
	var succeeded, failed, receiveFailures atomic.Int32
	observe := func(raftid.StoreID) func(error) {
		return func(err error) {
			if err != nil {
				failed.Add(1)
			} else {
				succeeded.Add(1)
			}
		}
	}
	receiving := make(chan struct{}, 1)
	nodes := cluster(t, 2, func(_ int, c *Config) {
		c.Metrics = Metrics{SendingSnapshot: observe, ReceivingSnapshot: observe, ReceiveFailed: func(raftid.StoreID) { receiveFailures.Add(1) }}
	}, func(_ int, tr *Transport) {
		tr.HandleSnapshot(func(_ context.Context, _ raftid.StoreID, _ raftid.GroupID, _ []byte, r io.Reader) error {
			receiving <- struct{}{}
			_, err := io.Copy(io.Discard, r)
			return err
		})
	})
	for _, want := range []error{nil, errors.New("interrupted")} {
		err := nodes[0].SendSnapshot(t.Context(), 2, 1, nil, func(io.Writer) error {
			<-receiving
			return want
		})
		if !errors.Is(err, want) {
			t.Fatalf("got %v, want %v", err, want)
		}
	}
	eventually(t, "that both ends count both outcomes", func() bool {
		return succeeded.Load() == 2 && failed.Load() == 2 && receiveFailures.Load() == 1
	})
}
