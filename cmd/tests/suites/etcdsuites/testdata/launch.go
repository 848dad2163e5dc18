// The script "clients" adds this file to a temporary copy of etcd's integration framework. Its methods replace those
// of the same name, so that members are processes of the program in SUITE_SERVER.
//
// A test asks for one to three members, and gets that many of a large cluster. The other members run only while a
// majority of the test's does, so the cluster has a quorum exactly when the test expects one.

package integration

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/testutil"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/largecluster"
	"braid/cmd/tests/proc"
)

// boundaries separate the keys that the tests use together, such as a key and the leasing package's record of its owner.
var boundaries = []string{"foo/", "k", "key/5", "pfx/", "test"}

// needLocalData are the tests that depend on a documented difference of members without replicas; see README.md.
var needLocalData = []string{"TestLeasingGetSerializable", "TestLeaseLeases"}

// socket is where a node listens for the test's clients, below its directory.
const socket = "client:0"

// processes are the nodes of one test.
type processes struct {
	mu            sync.Mutex
	shown, hidden []*proc.Node
}

type memberProcess struct {
	node *proc.Node
	all  *processes
}

// memberProcesses maps a *Member to its memberProcess.
var memberProcesses sync.Map

// pollUntil repeats try until it succeeds, for at most the framework's request timeout.
func pollUntil(try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), RequestTimeout)
	defer cancel()
	for {
		if err := try(ctx); err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Launch starts all processes, and connects the framework's members to some of them.
func (c *Cluster) Launch(t testutil.TB) {
	nodes, err := c.startNodes(t)
	if err != nil {
		t.Fatal(err)
	}
	all := &processes{shown: nodes[:len(c.Members)], hidden: nodes[len(c.Members):]}
	for i, m := range c.Members {
		memberProcesses.Store(m, memberProcess{nodes[i], all})
		if err := m.Launch(); err != nil {
			t.Fatal(err)
		}
		t.Logf("%s is %s", m.Name, nodes[i].Name)
	}
}

// startNodes returns the nodes in the order in which the test gets them, which depends only on its name.
func (c *Cluster) startNodes(t testutil.TB) ([]*proc.Node, error) {
	m := c.Members[0]
	if m.UseTCP || m.ClientTLSInfo != nil || m.PeerTLSInfo != nil {
		return nil, errors.New("only plain Unix sockets are supported")
	}
	size, flags := len(c.Members), []string{fmt.Sprint("--bcrypt-cost=", m.BcryptCost),
		// The tests' timeouts assume the framework's short elections.
		fmt.Sprint("--heartbeat-interval=", m.TickMs), fmt.Sprint("--election-timeout=", m.TickMs*uint(m.ElectionTicks))}
	large := os.Getenv("SMALL") != "1" && !slices.Contains(needLocalData, t.Name())
	if large {
		size, flags = largecluster.Members, append(flags, largecluster.Flags(boundaries)...)
	}
	cluster, err := proc.NewCluster(os.Getenv("SUITE_SERVER"), t.TempDir(), size, flags...)
	if err != nil {
		return nil, err
	}
	for _, n := range cluster.Nodes {
		n.Args = append(slices.Clip(n.Args), "--listen-client-urls="+n.ClientURL()+",unix://"+socket)
	}
	t.Cleanup(func() {
		if err := cluster.Kill(); err != nil {
			t.Errorf("failed to stop the cluster: %v", err)
		}
		for _, n := range cluster.Nodes {
			if t.Failed() {
				t.Logf("log of %s:\n%s", n.Name, n.LogTail())
			}
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := cluster.Start(ctx); err != nil || !large {
		return cluster.Nodes, err
	}
	layout, err := largecluster.Arrange(ctx, cluster)
	if err != nil {
		return nil, err
	}
	t.Logf("%s has no replica, and %s none of PD", layout.Drained.Name, layout.RegionsOnly.Name)
	return layout.Turn(int(crc32.ChecksumIEEE([]byte(t.Name())))), nil
}

func (p *processes) hasMajority() bool {
	running := 0
	for _, n := range p.shown {
		if n.Running() {
			running++
		}
	}
	return running > len(p.shown)/2
}

func (p *processes) start(node *proc.Node) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if node.Running() {
		return nil
	}
	return errors.Join(node.Launch(), p.followMajority())
}

// stop kills a node, because the framework's own members stop without a leadership transfer too.
func (p *processes) stop(node *proc.Node) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return errors.Join(node.CheckRunning(), node.Kill(), p.followMajority())
}

// followMajority pauses or resumes the hidden nodes. Restarting so many would take longer than some tests allow.
func (p *processes) followMajority() (err error) {
	signal := syscall.SIGSTOP
	if p.hasMajority() {
		signal = syscall.SIGCONT
	}
	for _, n := range p.hidden {
		err = errors.Join(err, n.CheckRunning(), n.Signal(signal))
	}
	return err
}

// Launch starts the member's process unless it runs, and returns once it listens.
func (m *Member) Launch() error {
	value, founder := memberProcesses.Load(m)
	if !founder {
		return errors.New("only founding members are supported")
	}
	p := value.(memberProcess)
	for _, l := range slices.Concat(m.PeerListeners, m.ClientListeners, []net.Listener{m.GRPCListener}) {
		if err := l.Close(); err != nil {
			return err
		}
	}
	// Clients, the bridge and readers of metrics dial names that the framework has chosen, so those become links.
	grpcLink, grpcErr := filepath.Abs(m.GRPCListener.Addr().String())
	httpLink, httpErr := filepath.Abs(m.ClientListeners[0].Addr().String())
	if err := errors.Join(grpcErr, httpErr); err != nil {
		return err
	}
	target := filepath.Join(p.node.Dir, socket)
	if err := errors.Join(os.Symlink(target, grpcLink), os.Symlink(target, httpLink), p.all.start(p.node)); err != nil {
		return err
	}
	m.ServerClosers = []func(){sync.OnceFunc(func() {
		if err := errors.Join(p.all.stop(p.node), os.Remove(grpcLink), os.Remove(httpLink)); err != nil {
			m.Logger.Panic("a server did not run until it was stopped", zap.Error(err))
		}
		m.Closed = true // skips the verification of etcd's files
	})}
	conn, err := dialer{"unix", m.GRPCListener.Addr().String()}.Dial()
	if err != nil {
		return err
	}
	if m.Client == nil {
		m.Client, err = NewClientV3(m)
	}
	return errors.Join(err, conn.Close())
}

// Dial connects a bridge to its member. It waits for a process that is starting, because the bridge opens before
// Launch, and closes for good at its first failure to connect.
func (d dialer) Dial() (conn net.Conn, err error) {
	err = pollUntil(func(context.Context) error {
		conn, err = net.Dial(d.network, d.addr)
		return err
	})
	return conn, err
}

// WaitMembersForLeader returns a running member that can read every region. The leaders may all be hidden, and the
// selected tests only wait for them.
func (c *Cluster) WaitMembersForLeader(t testing.TB, members []*Member) (serving int) {
	err := pollUntil(func(ctx context.Context) error {
		serving = slices.IndexFunc(members, func(m *Member) bool { return m.serves(ctx) })
		if serving < 0 {
			return errors.New("no member has a leader")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return serving
}

// serves uses a client of its own, because tests close the member's or change its endpoints.
func (m *Member) serves(ctx context.Context) bool {
	if m.ServerClosers == nil {
		return false
	}
	client, err := NewClientV3(m)
	if err != nil {
		return false
	}
	defer client.Close()
	_, err = client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	return err == nil
}
