package cases

import (
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// distance delays the relayed connections that were made after it was armed.
type distance struct {
	armed     atomic.Bool
	roundTrip atomic.Int64
	copying   sync.WaitGroup
}

// relay returns an address that forwards to another.
func (d *distance) relay(t *testing.T, to string) string {
	l := tc.Value(net.Listen("tcp", "127.0.0.1:0"))(t)
	t.Cleanup(func() { tc.Must(t, l.Close()) })
	d.copying.Go(func() {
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
			far := d.armed.Load()
			d.forward(server, client, far)
			d.forward(client, server, far)
		}
	})
	return l.Addr().String()
}

func (d *distance) forward(dst io.WriteCloser, src io.Reader, far bool) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 4096)
	d.copying.Go(func() {
		defer close(chunks)
		for buf := make([]byte, 64<<10); ; {
			n, err := src.Read(buf)
			if err != nil {
				return
			}
			chunks <- chunk{append([]byte(nil), buf[:n]...), time.Now().Add(time.Duration(d.roundTrip.Load()) / 2)}
		}
	})
	d.copying.Go(func() {
		defer dst.Close()
		for c := range chunks {
			if far {
				time.Sleep(time.Until(c.due))
			}
			_, err := dst.Write(c.data)
			if err != nil {
				dst.Close() // ends the opposite direction, and with it this one
			}
		}
	})
}

// TestLeaseThroughDistantFollower: a lease lives although its member's round trip exceeds the election timeout.
func TestLeaseThroughDistantFollower(t *testing.T) {
	parallel(t)
	d := &distance{}
	t.Cleanup(d.copying.Wait)
	c := tc.New(t, bounds, tc.Braid(t), 3)
	var peers []string
	for _, n := range c.Nodes {
		url := "http://" + d.relay(t, n.Peer)
		n.Args, peers = []string{"--initial-advertise-peer-urls=" + url}, append(peers, n.Name+"="+url)
	}
	for _, n := range c.Nodes {
		n.InitialCluster = strings.Join(peers, ",")
	}
	c.StartNodes(c.Nodes[:2]...)
	lease := tc.Value(c.Client(c.Nodes[0]).Grant(bounds.Context(t), 10))(t).ID
	tc.Value(c.Client(c.Nodes[1]).Put(bounds.Context(t), "k", "", clientv3.WithLease(lease)))(t)
	d.armed.Store(true)
	c.StartNodes(c.Nodes[2])
	stream := tc.Value(pb.NewLeaseClient(tc.Conn(t, c.Nodes[2].Endpoint())).LeaseKeepAlive(bounds.Context(t)))(t)
	for _, roundTrip := range []time.Duration{0, 1100 * time.Millisecond, 1500 * time.Millisecond, 1500 * time.Millisecond} {
		d.roundTrip.Store(int64(roundTrip))
		time.Sleep(2 * roundTrip) // the leader's confirmation runs out
		tc.Must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)}))
		if resp, err := stream.Recv(); resp.GetTTL() <= 0 {
			t.Fatalf("at a round trip of %v: got %v, %v", roundTrip, resp, err)
		}
	}
}
