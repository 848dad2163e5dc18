package gateway

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"braid/router/budget"
)

// queueingStream returns from a send as gRPC does, before the message is written.
type queueingStream struct {
	grpc.ServerStream
	queued *encodedMessage
}

func (s *queueingStream) SendMsg(m any) error {
	s.queued = m.(*encodedMessage)
	return nil
}

func TestOnlyAWrittenMessageShowsThatAClientKeepsUp(t *testing.T) {
	for _, written := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			pool := budget.NewPool(budget.Limits{Shared: 8 << 20, Max: 8 << 20})
			s, to, stream := &Server{pools: pools{events: pool}}, &flow{conn: &clientConn{}}, &queueingStream{}
			m := &pb.PutRequest{Value: make([]byte, 100e3)}
			s.charge(to, pool, 2<<20).end() // an unused reservation
			reserved, err := pool.AcquireFor(t.Context(), &to.conn.shares.events, 2<<20, 1)
			if err != nil {
				t.Fatal(err)
			}
			if err := s.send(s.transfers.start(to, pool, reserved), stream, m, proto.Size(m)); err != nil {
				t.Fatal(err)
			}
			if written {
				stream.queued.buffers().Free()
			} else {
				stream.queued.transfer.end()
			}

			pool.HoldFor(new(budget.Client), 16<<20).MarkSlow(true)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() {
				if _, err := pool.AcquireFor(ctx, &to.conn.shares.events, 2<<20, 1); err == nil {
					t.Error("a full pool admitted a message")
				}
			}()
			synctest.Wait()
			if stats := pool.Stats(); !stats.Blocked || stats.Urgent != written {
				t.Errorf("written: %v, but the pool has %+v", written, stats)
			}
		})
	}
}

func TestEndsWithin(t *testing.T) {
	const size, age = 35e6, 3 * time.Second
	for bitsPerSecond, want := range map[int64]bool{0: false, 10e6: false, 50e6: true} {
		if got := endsWithin(3500*time.Millisecond, size, bitsPerSecond/8*3, age); got != want {
			t.Errorf("%d bit/s: got %v, want %v", bitsPerSecond, got, want)
		}
	}
}
