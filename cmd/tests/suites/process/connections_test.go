package process

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// TestIdleConnections opens more connections to each port than the node may have files. Storage keeps the files
// that it needs, an established client goes on, and new ones are served once the others have left.
func TestIdleConnections(t *testing.T) {
	if !isBraid(t) {
		t.Skip("etcd limits only its client port")
	}
	const files = 512
	metrics := tc.FreeAddr(t)
	n := node(t, func(c *proc.Config) {
		c.Wrap = []string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$@"`, files), "sh"}
		c.Args = []string{"--listen-metrics-urls=http://" + metrics}
	})
	start(t, n.Start)
	established, ctx := client(t, n.Endpoint()), bounds.Context(t)
	tc.Must(t, tc.ErrOf(established.Put(ctx, "k", "before")))

	var idle []net.Conn
	for _, addr := range []string{n.Client, n.Peer, metrics} {
		for range files + 20 {
			conn, err := net.DialTimeout("tcp", addr, 10*time.Second)
			if err != nil {
				t.Fatalf("%v; the node: %v", err, n.CheckRunning())
			}
			defer conn.Close()
			idle = append(idle, conn)
		}
	}
	// Enough for new WAL segments and tables.
	value := strings.Repeat("v", 1<<20)
	for i := range 80 {
		if _, err := established.Put(tc.Within(t, 30*time.Second), fmt.Sprint("k", i), value); err != nil {
			t.Fatalf("put %d: %v; the node: %v", i, err, n.CheckRunning())
		}
	}
	for _, conn := range idle {
		conn.Close()
	}
	if _, err := client(t, n.Endpoint()).Get(ctx, "k"); err != nil {
		t.Errorf("a new client afterwards: %v; the node: %v", err, n.CheckRunning())
	}
}
