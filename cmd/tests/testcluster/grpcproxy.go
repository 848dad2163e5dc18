package testcluster

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// StartGRPCProxy returns the address of etcd's proxy in front of the first member. It ends with the test.
func (c *Cluster) StartGRPCProxy(args ...string) string {
	t, addr := c.T, FreeAddr(c.T)
	t.Helper()
	c.Bounds.Run(t, Etcd(t), append([]string{"grpc-proxy", "start", "--endpoints=" + c.Nodes[0].Endpoint(),
		"--listen-addr=" + addr, "--advertise-client-url=" + addr, "--data-dir=" + t.TempDir()}, args...)...)
	client := Dial(t, clientv3.Config{Endpoints: []string{addr}})
	c.Bounds.Eventually(t, "the proxy", func(ctx context.Context) error { return ErrOf(client.Get(ctx, "k")) })
	return addr
}
