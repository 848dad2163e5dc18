//go:build linux

package testcluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
)

// Cluster is a set of members that ends with its test. The test's goroutine owns it.
type Cluster struct {
	*proc.Cluster
	T      *testing.T
	Bounds Bounds
	// Dir holds the nodes' directories. Role names the cluster if a failure keeps them.
	Dir, Role string
	// Bin and Args are the program and the flags of new nodes.
	Bin  string
	Args []string
	// TLS is set by RequireTLS.
	TLS *transport.TLSInfo
	// Config is the template of new clients. Commands take the user from it too.
	Config clientv3.Config
	// RetryDial repeats a failed connection or login, for suites that connect during faults.
	RetryDial bool
	// Flags are further defaults of the commands that Braid runs.
	Flags []string

	created []*proc.Node
	clients map[*proc.Node]*clientv3.Client
}

// Braid returns the path of the build under test.
func Braid(t *testing.T) string { return Value(etcdbin.Braid())(t) }

// Etcd returns the path of etcd.
func Etcd(t *testing.T) string { return Value(etcdbin.Etcd())(t) }

// FreeAddr returns an unused loopback address.
func FreeAddr(t *testing.T) string { return Value(proc.FreeAddrs(1))(t)[0] }

// FreePorts returns the first of n consecutive free ports, below those of proc.FreeAddrs.
func FreePorts(t *testing.T, n int) int {
	free := 0
	for port := 10_000 + rand.IntN(1000); port < 12_000; port++ {
		if proc.Probe(fmt.Sprintf("127.0.0.1:%d", port)) != nil {
			free = 0
			continue
		}
		free++
		if free == n {
			return port - n + 1
		}
	}
	t.Fatal("no free ports")
	return 0
}

// LogDir returns a temporary directory that outlives a failed test.
func LogDir(t *testing.T) string {
	dir := Value(os.MkdirTemp("", "braid-test-"))(t)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("logs are kept in %s", dir)
		} else {
			Must(t, os.RemoveAll(dir))
		}
	})
	return dir
}

// cheapPasswords is bcrypt's lowest cost.
const cheapPasswords = "--bcrypt-cost=4"

// New prepares a cluster without starting it, so that a test can change its nodes. When the test ends, the nodes are
// killed and their data is removed. A failure keeps their logs.
func New(t *testing.T, bounds Bounds, bin string, size int, args ...string) *Cluster {
	c := &Cluster{Cluster: &proc.Cluster{}, T: t, Bounds: bounds, Dir: LogDir(t), Bin: bin,
		Args: append([]string{cheapPasswords}, args...), clients: map[*proc.Node]*clientv3.Client{}}
	t.Cleanup(func() {
		if c.Wipe(c.created...); t.Failed() && c.Role != "" {
			t.Logf("%s is the %s", c.Dir, c.Role)
		}
	})
	c.AddFounders(size)
	return c
}

// NewNode prepares a node that is not among the cluster's Nodes yet.
func (c *Cluster) NewNode() *proc.Node {
	name := fmt.Sprint("n", len(c.created)+1)
	n := proc.New(proc.Config{Name: name, Bin: c.Bin, Dir: filepath.Join(c.Dir, name), Client: FreeAddr(c.T), Peer: FreeAddr(c.T),
		TLS: c.TLS != nil, Args: slices.Clone(c.Args)})
	c.created = append(c.created, n)
	return n
}

// AddFounders adds nodes to a cluster that has not started.
func (c *Cluster) AddFounders(count int) {
	for range count {
		c.Nodes = append(c.Nodes, c.NewNode())
	}
	c.SetInitialCluster()
}

// SetInitialCluster gives all nodes the current peer URLs.
func (c *Cluster) SetInitialCluster() {
	var peers []string
	for _, n := range c.Nodes {
		peers = append(peers, n.Name+"="+n.PeerURL())
	}
	for _, n := range c.Nodes {
		n.InitialCluster = strings.Join(peers, ",")
	}
}

// Mount puts the data of each node on a file system of its own. It needs the permission to mount.
func (c *Cluster) Mount(bytes int64, nodes ...*proc.Node) (volumes []*proc.Volume, err error) {
	for _, n := range nodes {
		v, err := proc.Mount(c.T.TempDir(), bytes)
		if err != nil {
			return nil, err
		}
		c.T.Cleanup(func() { Must(c.T, errors.Join(n.Kill(), v.Unmount())) })
		n.Data, volumes = filepath.Join(v.Dir, "data"), append(volumes, v)
	}
	return volumes, nil
}

// StartAll starts all nodes.
func (c *Cluster) StartAll() *Cluster {
	c.T.Helper()
	c.StartNodes(c.Nodes...)
	return c
}

// StartNodes starts nodes together, and waits until each is ready.
func (c *Cluster) StartNodes(nodes ...*proc.Node) {
	c.T.Helper()
	Must(c.T, (&proc.Cluster{Nodes: nodes}).Start(c.Bounds.Context(c.T)))
	for _, n := range nodes {
		if client := c.clients[n]; client != nil {
			client.ActiveConnection().ResetConnectBackoff()
		}
	}
}

// StopNodes ends nodes with SIGTERM, one by one.
func (c *Cluster) StopNodes(nodes ...*proc.Node) {
	c.T.Helper()
	for _, n := range nodes {
		Must(c.T, n.Term(c.Bounds.Context(c.T)))
	}
}

// KillNodes ends running nodes at the same moment, so that none takes over from another.
func (c *Cluster) KillNodes(nodes ...*proc.Node) {
	c.T.Helper()
	for _, n := range nodes {
		Must(c.T, n.CheckRunning())
		Must(c.T, n.Signal(syscall.SIGKILL))
	}
	for _, n := range nodes {
		<-n.Exited()
	}
}

// Wipe is the loss of machines together with their disks.
func (c *Cluster) Wipe(nodes ...*proc.Node) {
	c.T.Helper()
	Must(c.T, (&proc.Cluster{Nodes: nodes}).Kill())
	for _, n := range nodes {
		Must(c.T, os.RemoveAll(n.DataDir()))
	}
}

// Running returns the nodes whose processes run.
func (c *Cluster) Running() []*proc.Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *proc.Node) bool { return !n.Running() })
}

// CPU returns the time that all nodes have used.
func (c *Cluster) CPU() (total time.Duration) {
	for _, n := range c.Nodes {
		total += Value(n.CPU())(c.T)
	}
	return total
}

// WriteFile writes a file into the cluster's directory, and returns its path.
func (c *Cluster) WriteFile(name string, content []byte) string {
	path := filepath.Join(c.Dir, name)
	Must(c.T, os.WriteFile(path, content, 0o600))
	return path
}

// URLs returns the client URLs of nodes.
func URLs(nodes ...*proc.Node) (urls []string) {
	for _, n := range nodes {
		urls = append(urls, n.ClientURL())
	}
	return urls
}
