package node

import (
	"context"
	"flag"
	"io"
	"net"
	"net/url"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"braid/cmd/internal/base/config"
)

var keepAliveRate = flag.Float64("keep-alive-rate", 0, "measure one keep-alive stream, and fail below this many renewals a second; for idle machines")

// TestKeepAliveRate is the benchmark of one keep-alive stream, through each node.
func TestKeepAliveRate(t *testing.T) {
	if *keepAliveRate == 0 {
		t.Skip("needs -keep-alive-rate")
	}
	const leases, measureFor = 5000, 3 * time.Second
	for _, roundTrip := range []time.Duration{0, 80 * time.Millisecond} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			c := newCluster(t, 3, splitAt("m"), func(cfg *config.Config) {
				cfg.HeartbeatMs, cfg.ElectionMs = 100, 1000
				cfg.InitialAdvertisePeerURLs = []url.URL{{Scheme: "http", Host: delayingProxy(t, cfg.ListenPeerURLs[0].Host, roundTrip/2)}}
				cfg.InitialCluster[cfg.Name] = types.URLs(cfg.InitialAdvertisePeerURLs)
			})
			c.start(c.nodes...)
			ctx := within(t)
			var wg sync.WaitGroup
			for first := range int64(500) {
				wg.Go(func() {
					for id := first + 1; id <= leases; id += 500 {
						if _, err := pb.NewLeaseClient(c.nodes[0].conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 600}); err != nil {
							t.Error(err)
						}
					}
				})
			}
			wg.Wait()
			for _, n := range c.nodes {
				ctx, cancel := context.WithCancel(ctx)
				stream := mustDo[pb.Lease_LeaseKeepAliveClient](t)(pb.NewLeaseClient(n.conn).LeaseKeepAlive(ctx))
				// Like clientv3, it has at most one request per lease outstanding.
				due := make(chan int64, leases)
				for id := range int64(leases) {
					due <- id + 1
				}
				wg.Go(func() {
					for id := range due {
						if stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) != nil {
							return // Recv reports it
						}
					}
				})
				began, renewed := time.Now(), 0
				for ; time.Since(began) < measureFor; renewed++ {
					resp, err := stream.Recv()
					if err != nil || resp.TTL != 600 {
						t.Errorf("%v, %v", resp, err)
						break
					}
					due <- resp.ID
				}
				close(due)
				rate := float64(renewed) / time.Since(began).Seconds()
				if t.Logf("%s: %.0f renewals a second", n.cfg.Name, rate); rate < *keepAliveRate {
					t.Fail()
				}
				cancel()
				wg.Wait()
			}
		})
	}
}

// delayingProxy returns a loopback address that forwards to another, with a delay in each direction.
func delayingProxy(t *testing.T, to string, delay time.Duration) string {
	l := mustDo[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
	var wg sync.WaitGroup
	t.Cleanup(func() { l.Close(); wg.Wait() })
	type chunk struct {
		data []byte
		due  time.Time
	}
	forward := func(dst io.WriteCloser, src io.Reader) {
		chunks := make(chan chunk, 4096)
		wg.Go(func() {
			defer close(chunks)
			for buf := make([]byte, 64<<10); ; {
				n, err := src.Read(buf)
				if err != nil {
					return
				}
				chunks <- chunk{append([]byte(nil), buf[:n]...), time.Now().Add(delay)}
			}
		})
		wg.Go(func() {
			defer dst.Close()
			for c := range chunks {
				time.Sleep(time.Until(c.due))
				if _, err := dst.Write(c.data); err != nil {
					dst.Close() // ends the opposite direction, and with it this one
				}
			}
		})
	}
	wg.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", to)
			if err != nil {
				client.Close()
				continue
			}
			forward(server, client)
			forward(client, server)
		}
	})
	return l.Addr().String()
}
