// Package quotas tests limits on key prefixes on real processes.
package quotas

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
)

// patience detects hangs and does not measure speed.
const patience = 90 * time.Second

var braidBin = sync.OnceValues(etcdbin.Braid)

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

type cluster struct {
	*proc.Cluster
	t *testing.T
}

func newCluster(t *testing.T, size int, args ...string) *cluster {
	c := &cluster{must(proc.NewCluster(must(braidBin()), t.TempDir(), size, append(args, "--bcrypt-cost=4")...)), t}
	t.Cleanup(func() {
		if check(c.Kill()); t.Failed() {
			tail := c.Nodes[0].LogTail()
			t.Log(tail[max(len(tail)-3000, 0):])
		}
	})
	return c
}

func (c *cluster) ctx() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	c.t.Cleanup(cancel)
	return ctx
}

func (c *cluster) start() *cluster {
	check(c.Start(c.ctx()))
	return c
}

func (c *cluster) running() (nodes []*proc.Node) {
	for _, n := range c.Nodes {
		if n.Running() {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (c *cluster) dial(n *proc.Node, user string) *clientv3.Client {
	client := must(clientv3.New(clientv3.Config{Endpoints: []string{n.Endpoint()}, Username: user, Password: user, Logger: zap.NewNop()}))
	c.t.Cleanup(func() { client.Close() })
	return client
}

// clients returns one for each running node.
func (c *cluster) clients() (clients []*clientv3.Client) {
	for _, n := range c.running() {
		clients = append(clients, c.dial(n, ""))
	}
	return clients
}

// try runs braid, and returns all its output and its exit status.
func (c *cluster) try(args ...string) (string, int) {
	cmd := exec.CommandContext(c.ctx(), must(braidBin()), args...)
	cmd.Env = []string{"ETCDCTL_COMMAND_TIMEOUT=30s", "ETCDCTL_ENDPOINTS=" + strings.Join(c.Endpoints(), ",")}
	out, err := cmd.CombinedOutput()
	if _, exited := errors.AsType[*exec.ExitError](err); !exited {
		check(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

func (c *cluster) run(args ...string) string {
	c.t.Helper()
	out, status := c.try(args...)
	if status != 0 {
		c.t.Fatalf("braid %q: status %d\n%s", args, status, out)
	}
	return out
}

func (c *cluster) eventually(what string, ok func() bool) {
	c.t.Helper()
	if proc.Poll(c.ctx(), 50*time.Millisecond, func() (bool, error) { return ok(), nil }) != nil {
		c.t.Fatalf("still not true after %v: %s", patience, what)
	}
}

// metrics returns the lines of all running nodes that begin with a prefix.
func (c *cluster) metrics(prefix string) (lines []string) {
	for _, n := range c.running() {
		resp := must(http.Get(n.ClientURL() + "/metrics"))
		text := string(must(io.ReadAll(resp.Body)))
		check(resp.Body.Close())
		for line := range strings.SplitSeq(text, "\n") {
			if strings.HasPrefix(line, prefix) {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// awaitSeries waits until so many series begin with a prefix.
func (c *cluster) awaitSeries(prefix string, n int) {
	c.t.Helper()
	c.eventually(fmt.Sprint(n, " series of ", prefix), func() bool { return len(c.metrics(prefix)) == n })
}

func (c *cluster) leader() (leader *proc.Node) {
	clients, nodes := c.clients(), c.running()
	c.eventually("PD has a leader", func() bool {
		for i, n := range nodes {
			if s, err := clients[i].Status(c.ctx(), n.Endpoint()); err == nil && s.Leader == s.Header.MemberId {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

var keys atomic.Int64

// create puts a new key of about 1 KiB.
func (c *cluster) create(client *clientv3.Client, prefix string) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
	defer cancel()
	_, err := client.Put(ctx, fmt.Sprint(prefix, keys.Add(1)), strings.Repeat("v", 1000))
	return err
}

func overQuota(err error) bool {
	return err != nil && strings.Contains(err.Error(), "code = ResourceExhausted desc = braid: prefix quota exceeded")
}

// awaitRefusal also checks that another prefix is served.
func (c *cluster) awaitRefusal(prefix string) {
	c.t.Helper()
	for _, client := range c.clients() {
		c.eventually(prefix+" is refused", func() bool { return overQuota(c.create(client, prefix)) })
		c.eventually("another prefix is served", func() bool { return c.create(client, "/t/other/") == nil })
	}
}
