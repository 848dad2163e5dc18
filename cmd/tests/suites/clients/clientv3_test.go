package clients

import (
	"context"
	"fmt"
	"net"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// startClientv3 also requests progress, as often as Kubernetes does.
func startClientv3(p *probe) {
	client, ctx := runClientv3(p, p.endpoint, p.spare), p.T.Context()
	go func() {
		for proc.Wait(ctx, 100*time.Millisecond) == nil && len(p.reports(ended, secondKey)) == 0 {
			_ = client.RequestProgress(ctx) // the watches report the stream's errors
		}
	}()
}

func startBehindProxy(p *probe) {
	addr := tc.FreeAddr(p.T)
	proxy := bounds.Run(p.T, tc.Etcd(p.T), "grpc-proxy", "start", "--endpoints="+p.endpoint+","+p.spare,
		"--listen-addr="+addr, "--advertise-client-url="+addr, "--data-dir="+p.T.TempDir())
	p.awaitServer(proxy, addr)
	p.withoutLease = p.user != "" // the proxy renews anonymously, which etcd refuses too
	runClientv3(p, addr)
}

// awaitServer waits until a program between the client and the cluster listens.
func (p *probe) awaitServer(server *tc.Command, addr string) {
	p.watchOver(server)
	bounds.Eventually(p.T, "starting "+p.name, func(context.Context) error {
		if server.Done() {
			p.T.Fatal(server)
		}
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

func runClientv3(p *probe, endpoints ...string) *clientv3.Client {
	cfg, ctx := clientv3.Config{Endpoints: endpoints}, p.T.Context()
	if p.user != "" {
		cfg.Username, cfg.Password = p.user, password
	}
	client := tc.Dial(p.T, cfg)
	for _, key := range []string{firstKey, secondKey} {
		go recordWatch(p, key, client.Watch(ctx, key, clientv3.WithRev(p.start)))
	}
	renewals := tc.Value(client.KeepAlive(ctx, p.lease))(p.T)
	go func() {
		for range renewals {
			p.record(renewed, lease, "")
		}
		p.record(ended, lease, "the channel was closed")
	}()
	p.write = func() {
		go func() { p.recordWrite(tc.ErrOf(client.Put(ctx, p.writeKey(), ""))) }()
	}
	return client
}

// recordWatch does not count a channel that closes without an error as heard.
func recordWatch(p *probe, key string, watch clientv3.WatchChan) {
	var progress int64
	for resp := range watch {
		if err := resp.Err(); err != nil {
			p.record(ended, key, err.Error())
		}
		if resp.IsProgressNotify() {
			progress = resp.Header.Revision
		}
		for _, e := range resp.Events {
			if e.Kv.ModRevision <= progress {
				p.record(broken, "", fmt.Sprintf("progress at %d overtook the event %v", progress, e))
			}
			p.record(delivered, key, string(e.Kv.Value))
		}
	}
}
