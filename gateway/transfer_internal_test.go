package gateway

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"braid/internal/budget"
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
	for _, end := range []string{"closed", "canceled", "written"} {
		written := end == "written"
		synctest.Test(t, func(t *testing.T) {
			pool := budget.NewPool(budget.Limits{Shared: 8 << 20, Max: 8 << 20})
			s, to, stream := &Server{pools: pools{events: pool}}, &traffic{conn: &clientConn{}}, &queueingStream{}
			m := &pb.PutRequest{Value: make([]byte, 100e3)}
			s.charge(to, pool, 2<<20).end() // an unused reservation
			reserved, err := pool.AcquireFor(t.Context(), &to.conn.shares.events, 2<<20, 1)
			if err != nil {
				t.Fatal(err)
			}
			if err := s.send(s.transfers.start(to, pool, reserved), stream, m, proto.Size(m)); err != nil {
				t.Fatal(err)
			}
			switch end {
			case "closed":
				stream.queued.transfer.end()
			case "written":
				to.conn.sent.Add(100e3)
				fallthrough
			default:
				stream.queued.buffers().Free()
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
				t.Errorf("%s, but the pool has %+v", end, stats)
			}
		})
	}
}

func TestOnlyAWholeUploadShowsThatAClientKeepsUp(t *testing.T) {
	for _, whole := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			uploads := newUploads(&Config{RequestTimeout: time.Minute, Memory: MemoryLimits{Uploads: 16 << 20}})
			s, from := &Server{uploads: uploads}, &traffic{conn: &clientConn{}}
			u, err := s.beginUpload(t.Context(), from, 1<<20, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			u.arrived(whole)
			u.release()

			uploads.pool.HoldFor(new(budget.Client), 16<<20).MarkSlow(true)
			go s.beginUpload(t.Context(), from, 1<<20, 1<<20)
			synctest.Wait()
			if stats := uploads.stats(); !stats.Blocked || stats.Urgent != whole {
				t.Errorf("whole: %v, but the pool has %+v", whole, stats)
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

// gRPC ends the transfers of an evicted connection too, while the eviction decides whether it needs another victim.
func TestEndedTransferHoldsNoMemory(t *testing.T) {
	pool := budget.NewPool(budget.Limits{Shared: 1 << 20, Max: 1 << 20})
	var all transfers
	for round := range 2000 {
		download := all.start(new(traffic), pool, pool.HoldFor(nil, 1<<20))
		go download.end()
		for active := true; active; {
			_, active = all.active.Load(download)
			if runtime.GOMAXPROCS(0) == 1 {
				runtime.Gosched()
			}
		}
		if used := pool.Stats().Used; used != 0 {
			t.Fatalf("round %d: %d bytes are held after the transfer has left the set", round, used)
		}
	}
}
