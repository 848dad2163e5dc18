//go:build linux

package testcluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/scrape"
)

// Dial returns a silent client that closes with the test.
func Dial(t *testing.T, cfg clientv3.Config) *clientv3.Client {
	t.Helper()
	return Value(dial(t, cfg))(t)
}

func dial(t *testing.T, cfg clientv3.Config) (*clientv3.Client, error) {
	cfg.Logger = zap.NewNop()
	client, err := clientv3.New(cfg)
	if err == nil {
		t.Cleanup(func() { _ = client.Close() }) // it reports its own cancellation
	}
	return client, err
}

// Conn returns a connection without TLS, a login or the retries of etcd's client. It closes with the test.
func Conn(t *testing.T, endpoint string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	return Credentials{}.Conn(t, endpoint, opts...)
}

// Conn is Dial for a connection that closes with the test.
func (c Credentials) Conn(t *testing.T, endpoint string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	conn := Value(c.Dial(endpoint, opts...))(t)
	t.Cleanup(func() { _ = conn.Close() }) // the test may have closed it
	return conn
}

// Dial returns a new client of some nodes.
func (c *Cluster) Dial(nodes ...*proc.Node) *clientv3.Client {
	c.T.Helper()
	return c.DialURLs(URLs(nodes...)...)
}

// DialURLs returns a new client with the cluster's certificate and user.
func (c *Cluster) DialURLs(urls ...string) (client *clientv3.Client) {
	c.T.Helper()
	cfg := c.Config
	if cfg.Endpoints = urls; c.TLS != nil {
		cfg.TLS = Value(c.TLS.ClientConfig())(c.T)
	}
	if !c.RetryDial {
		return Dial(c.T, cfg)
	}
	c.Bounds.Eventually(c.T, "connecting", func(context.Context) (err error) {
		client, err = dial(c.T, cfg)
		return err
	})
	return client
}

// Client returns the shared client of a node.
func (c *Cluster) Client(n *proc.Node) *clientv3.Client {
	c.T.Helper()
	if c.clients[n] == nil {
		c.clients[n] = c.Dial(n)
	}
	return c.clients[n]
}

// KV returns the shared client of the first running node.
func (c *Cluster) KV() *clientv3.Client {
	c.T.Helper()
	return c.Client(c.Running()[0])
}

// MemberStatus returns a node's own status.
func (c *Cluster) MemberStatus(ctx context.Context, n *proc.Node) (*pb.StatusResponse, error) {
	return pb.NewMaintenanceClient(c.Client(n).ActiveConnection()).Status(ctx, &pb.StatusRequest{})
}

// Leader waits for a running member that reports itself as the leader.
func (c *Cluster) Leader() (leader *proc.Node) {
	c.T.Helper()
	c.Bounds.Eventually(c.T, "finding the leader", func(ctx context.Context) error {
		errs := errors.New("no member leads")
		for _, leader = range c.Running() {
			s, err := c.MemberStatus(ctx, leader)
			if err == nil && s.Leader == s.Header.MemberId {
				return nil
			}
			errs = errors.Join(errs, err)
		}
		return errs
	})
	return leader
}

const manyOps = 5000

// Flags for servers that PutMany writes to. SlowRequests lengthens etcd's request timeout, which a large deletion
// exceeds on a busy machine.
var (
	LargeTransactions = fmt.Sprint("--max-txn-ops=", manyOps)
	SlowRequests      = "--election-timeout=30000"
)

// PutMany writes a multiple of 5,000 small keys, and returns the last revision.
func (c *Cluster) PutMany(prefix string, keys int, opts ...clientv3.OpOption) (rev int64) {
	c.T.Helper()
	for first := 0; first < keys; first += manyOps {
		ops := make([]clientv3.Op, manyOps)
		for i := range ops {
			ops[i] = clientv3.OpPut(fmt.Sprintf("%s%020d", prefix, first+i), "v", opts...)
		}
		rev = Value(c.KV().Txn(c.Bounds.Context(c.T)).Then(ops...).Commit())(c.T).Header.Revision
	}
	return rev
}

// Fetch returns the body of a page, whatever its status, over a new connection. config may be nil.
func Fetch(ctx context.Context, config *tls.Config, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	return string(page), err
}

// Metric returns the value of a series, with any labels as they are printed, from the server at a URL.
func Metric(ctx context.Context, url, series string) (float64, error) {
	return Credentials{}.Metric(ctx, url, series)
}

// Metric is the function of that name for a server that may require a certificate.
func (c Credentials) Metric(ctx context.Context, url, series string) (float64, error) {
	config, err := c.TLS()
	if err != nil {
		return 0, err
	}
	text, err := Fetch(ctx, config, url+"/metrics")
	if err != nil {
		return 0, err
	}
	page, err := scrape.Parse(text)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", url, err)
	}
	value, err := page.Value(series)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", url, err)
	}
	return value, nil
}

// CheckMetric returns an error unless a series exists and ok accepts its value.
func CheckMetric(ctx context.Context, url, series string, ok func(float64) bool) error {
	value, err := Metric(ctx, url, series)
	if err == nil && !ok(value) {
		err = fmt.Errorf("%s is %v", series, value)
	}
	return err
}
