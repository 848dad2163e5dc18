// Package quotas tests limits on key prefixes on real processes.
package quotas

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var bounds = tc.Bounds{Timeout: 90 * time.Second, Interval: 50 * time.Millisecond, Command: 90 * time.Second}

type cluster struct{ *tc.Cluster }

func newCluster(t *testing.T, size int, args ...string) *cluster {
	c := &cluster{tc.New(t, bounds, tc.Braid(t), size, args...)}
	c.Flags = []string{"--command-timeout=30s"}
	return c
}

func (c *cluster) start() *cluster {
	c.StartAll()
	return c
}

func (c *cluster) dial(n *proc.Node, user string) *clientv3.Client {
	return tc.Dial(c.T, clientv3.Config{Endpoints: []string{n.Endpoint()}, Username: user, Password: user})
}

// clients returns one for each running node.
func (c *cluster) clients() (clients []*clientv3.Client) {
	for _, n := range c.Running() {
		clients = append(clients, c.dial(n, ""))
	}
	return clients
}

// try runs braid, and returns all its output and its exit status.
func (c *cluster) try(args ...string) (string, int) {
	cmd := c.Braid(args...)
	status := cmd.Wait()
	return cmd.Output(), status
}

// run returns all the output of a command that must succeed.
func (c *cluster) run(args ...string) string {
	c.T.Helper()
	cmd := c.Braid(args...)
	return cmd.Text() + cmd.Stderr()
}

// errUnless turns a condition into the result of a wait's attempt.
func errUnless(ok bool) error {
	if !ok {
		return errors.New("the condition does not hold")
	}
	return nil
}

// metrics returns the lines of all running nodes that begin with a prefix.
func (c *cluster) metrics(prefix string) (lines []string) {
	for _, n := range c.Running() {
		text := tc.Value(tc.Fetch(c.T.Context(), nil, n.ClientURL()+"/metrics"))(c.T)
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
	c.T.Helper()
	bounds.Eventually(c.T, fmt.Sprint(n, " series of ", prefix), func(context.Context) error { return errUnless(len(c.metrics(prefix)) == n) })
}

var keys atomic.Int64

// create puts a new key of about 1 KiB.
func (c *cluster) create(client *clientv3.Client, prefix string) error {
	ctx, cancel := context.WithTimeout(c.T.Context(), 10*time.Second)
	defer cancel()
	_, err := client.Put(ctx, fmt.Sprint(prefix, keys.Add(1)), strings.Repeat("v", 1000))
	return err
}

func overQuota(err error) bool {
	return err != nil && strings.Contains(err.Error(), "code = ResourceExhausted desc = braid: prefix quota exceeded")
}

// awaitRefusal also checks that another prefix is served.
func (c *cluster) awaitRefusal(prefix string) {
	c.T.Helper()
	for _, client := range c.clients() {
		bounds.Eventually(c.T, prefix+" is refused", func(context.Context) error { return errUnless(overQuota(c.create(client, prefix))) })
		bounds.Eventually(c.T, "another prefix is served", func(context.Context) error { return c.create(client, "/t/other/") })
	}
}
