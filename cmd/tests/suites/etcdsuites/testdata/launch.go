// The script "clients" adds this file to a temporary copy of etcd's integration framework. Its methods replace those
// of the same name, so that members are processes of the program in SUITE_SERVER.

package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/types"
)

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

// Launch starts a process on the Unix sockets that the framework has chosen, and returns once it listens.
func (m *Member) Launch() error {
	if m.UseTCP || m.ClientTLSInfo != nil || m.PeerTLSInfo != nil || !m.NewCluster {
		return errors.New("only founding members on plain Unix sockets are supported")
	}
	for _, l := range slices.Concat(m.PeerListeners, m.ClientListeners, []net.Listener{m.GRPCListener}) {
		if err := l.Close(); err != nil {
			return err
		}
	}
	// Clients and the bridge dial a name that is no valid URL, so it becomes a link to the client port.
	socket := m.ClientListeners[0].Addr().String()
	link, err := filepath.Abs(m.GRPCListener.Addr().String())
	if err != nil {
		return err
	}
	if err := os.Symlink(socket, link); err != nil {
		return err
	}
	server := exec.Command(os.Getenv("SUITE_SERVER"), "--name="+m.Name, "--data-dir="+m.DataDir,
		"--listen-client-urls="+m.ClientURLs.String(), "--advertise-client-urls="+m.ClientURLs.String(),
		"--listen-peer-urls="+m.PeerURLs.String(), "--initial-advertise-peer-urls="+m.PeerURLs.String(),
		"--initial-cluster="+m.InitialPeerURLsMap.String(), fmt.Sprint("--bcrypt-cost=", m.BcryptCost),
		// The tests' timeouts assume the framework's short elections.
		fmt.Sprint("--heartbeat-interval=", m.TickMs), fmt.Sprint("--election-timeout=", m.TickMs*uint(m.ElectionTicks)))
	server.Stderr = os.Stderr
	if err := server.Start(); err != nil {
		return err
	}
	// The framework's own members stop without a leadership transfer too.
	m.ServerClosers = []func(){sync.OnceFunc(func() {
		err := errors.Join(server.Process.Kill(), os.Remove(link))
		exit := server.Wait()
		if err != nil || server.ProcessState.Exited() {
			m.Logger.Panic("the server did not run until it was stopped", zap.NamedError("exit", exit), zap.Error(err))
		}
		m.Closed = true // skips the verification of etcd's files
	})}
	err = pollUntil(func(context.Context) error {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	if err == nil && m.Client == nil {
		m.Client, err = NewClientV3(m)
	}
	return err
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

func (m *Member) ID() (id types.ID) {
	err := pollUntil(func(ctx context.Context) error {
		status, err := ToGRPC(m.Client).Maintenance.Status(ctx, &pb.StatusRequest{})
		id = types.ID(status.GetHeader().GetMemberId())
		return err
	})
	if err != nil {
		m.Logger.Panic("failed to get the member's id", zap.Error(err))
	}
	return id
}

func (c *Cluster) WaitMembersMatch(t testutil.TB, want []*pb.Member) {
	for _, m := range c.Members {
		err := pollUntil(func(ctx context.Context) error {
			list, err := m.Client.MemberList(ctx)
			if err == nil && !isMembersEqual(list.Members, want) {
				return fmt.Errorf("the members are %v, want %v", list.Members, want)
			}
			return err
		})
		if err != nil {
			t.Fatalf("%s: %v", m.Name, err)
		}
	}
}

// waitVersion has nothing to wait for: a process that lists its members is ready.
func (c *Cluster) waitVersion() {}

func (c *Cluster) WaitMembersForLeader(t testing.TB, members []*Member) (leader int) {
	err := pollUntil(func(ctx context.Context) error {
		leader = slices.IndexFunc(members, func(m *Member) bool { return m.servesAsLeader(ctx) })
		if leader < 0 {
			return errors.New("no member leads")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return leader
}

// servesAsLeader uses a client of its own, because tests close the member's or change its endpoints.
func (m *Member) servesAsLeader(ctx context.Context) bool {
	if m.ServerClosers == nil {
		return false
	}
	client, err := NewClientV3(m)
	if err != nil {
		return false
	}
	defer client.Close()
	if _, err := client.Get(ctx, "leader"); err != nil {
		return false
	}
	status, err := client.Status(ctx, m.GRPCURL)
	return err == nil && status.Leader == status.Header.MemberId
}
