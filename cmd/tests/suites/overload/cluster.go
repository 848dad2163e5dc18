package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/tests/cpuquota"
	"braid/cmd/tests/elections"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	founders = 3
	// stepTimeout bounds a start, and every other wait outside a measurement.
	stepTimeout = 90 * time.Second
)

// cluster is one system's nodes under one input.
type cluster struct {
	options
	system system
	dir    string
	quotas *cpuquota.Quotas // nil unless the nodes are small
	spare  []*proc.Node     // have not joined yet
	// user and root are anonymous without -production.
	user, root tc.Credentials
	prober     *http.Client

	mu    sync.Mutex
	nodes []*proc.Node // that serve
	conns []*grpc.ClientConn
}

// quotas returns an error if this process cannot make small nodes.
func (o options) quotas() (*cpuquota.Quotas, error) {
	q := &cpuquota.Quotas{Parent: o.cgroup, Cores: o.cores}
	var err error
	if q.Parent == "" {
		q.Parent, err = proc.OwnCgroup()
	}
	if err == nil {
		err = q.Check()
	}
	if err != nil {
		return nil, fmt.Errorf("small nodes need cgroups: %w", err)
	}
	return q, nil
}

// start returns when the founders are ready.
func (c *cluster) start(ctx context.Context, in input) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	flags := []string{"--quota-backend-bytes=34359738368"} // most inputs never compact
	if c.system.name != etcd {
		// Braid logs Raft's state changes, from which elections are counted, at the debug level.
		flags = slices.Concat([]string{"--log-level=" + cmp.Or(in.logLevel, "debug")}, in.flags, c.braidFlags)
	}
	all, err := proc.NewCluster(c.system.bin, c.dir, founders+in.joining, flags...)
	if err != nil {
		return err
	}
	c.nodes, c.spare = all.Nodes[:founders:founders], all.Nodes[founders:]
	if in.small {
		if c.quotas, err = c.options.quotas(); err != nil {
			return err
		}
	}
	if c.production {
		if err := c.requireTLS(all.Nodes); err != nil {
			return err
		}
	}
	c.prober, err = newProber(c.user)
	if err != nil {
		return err
	}
	var members []string
	for _, n := range all.Nodes {
		members = append(members, n.Name+"="+n.PeerURL())
	}
	for i, n := range all.Nodes {
		n.InitialCluster, n.Existing = strings.Join(members[:max(founders, i+1)], ","), i >= founders
		if in.small {
			if n.Wrap, err = c.quotas.Wrap(); err != nil {
				return err
			}
		}
	}
	if err := (&proc.Cluster{Nodes: c.nodes}).Start(ctx); err != nil {
		return err
	}
	for _, n := range c.nodes {
		if err := insist(ctx, func() error { return c.probe(ctx, n, "/readyz") }); err != nil {
			return fmt.Errorf("%s did not become ready: %w", n.Name, err)
		}
	}
	if c.production {
		c.user, c.root, err = tc.EnableProductionAuth(ctx, c.user, c.nodes[0].Endpoint())
	}
	return err
}

func (c *cluster) requireTLS(nodes []*proc.Node) error {
	if err := os.MkdirAll(c.dir, 0o755); err != nil {
		return err
	}
	files, err := tc.WriteCertificate(c.dir, "")
	if err != nil {
		return err
	}
	c.user = files
	for _, n := range nodes {
		n.TLS = true
		n.Args = slices.Concat(n.Args, files.ServerFlags())
	}
	return nil
}

// close keeps only the logs.
func (c *cluster) close() (err error) {
	for _, conn := range c.conns {
		err = errors.Join(err, conn.Close())
	}
	for _, n := range slices.Concat(c.nodes, c.spare) {
		err = errors.Join(err, n.Kill(), os.RemoveAll(n.DataDir()))
	}
	if c.quotas != nil {
		err = errors.Join(err, c.quotas.Remove())
	}
	return err
}

func (c *cluster) serving() []*proc.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes
}

// dial bypasses clientv3, whose retries would hide failures.
func dial(as tc.Credentials, endpoint string, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	conn, err := as.Dial(endpoint, append(opts, grpc.WithNoProxy(), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))...)
	if err == nil {
		conn.Connect()
	}
	return conn, err
}

// dial returns a connection that close closes.
func (c *cluster) dial(n *proc.Node, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	conn, err := dial(c.user, n.Endpoint(), opts...)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conns = append(c.conns, conn)
	return conn, nil
}

// asRoot calls one node with root's credentials.
func (c *cluster) asRoot(n *proc.Node, call func(*grpc.ClientConn) error) error {
	conn, err := dial(c.root, n.Endpoint())
	if err != nil {
		return err
	}
	return errors.Join(call(conn), conn.Close())
}

func (c *cluster) compactAt(ctx context.Context, revision int64, physical bool) error {
	return c.asRoot(c.nodes[0], func(conn *grpc.ClientConn) error {
		_, err := pb.NewKVClient(conn).Compact(ctx, &pb.CompactionRequest{Revision: revision, Physical: physical})
		return err
	})
}

// newClient returns a clientv3 of some nodes, which the caller closes.
func (c *cluster) newClient(nodes ...*proc.Node) (*clientv3.Client, error) {
	config, err := c.user.TLS()
	if err != nil {
		return nil, err
	}
	endpoints := (&proc.Cluster{Nodes: nodes}).Endpoints()
	return clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: config, Username: c.user.User, Password: c.user.Password, Logger: zap.NewNop()})
}

// dialEach returns a new connection to each node.
func (c *cluster) dialEach(nodes []*proc.Node) (conns []*grpc.ClientConn, err error) {
	for _, n := range nodes {
		conn, err := c.dial(n)
		if err != nil {
			return nil, err
		}
		conns = append(conns, conn)
	}
	return conns, nil
}

// join adds the next spare node, and returns when it is ready.
func (c *cluster) join(ctx context.Context, through pb.ClusterClient) (*proc.Node, error) {
	n := c.spare[0]
	// A member is refused for five seconds after the last one connected, and one that timed out may have been added.
	if err := insist(ctx, func() error {
		list, err := through.MemberList(ctx, &pb.MemberListRequest{})
		if err != nil || slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return slices.Contains(m.PeerURLs, n.PeerURL()) }) {
			return err
		}
		_, err = through.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{n.PeerURL()}})
		return err
	}); err != nil {
		return nil, fmt.Errorf("failed to add %s: %w", n.Name, err)
	}
	if err := n.Start(ctx); err != nil {
		return nil, err
	}
	if err := insist(ctx, func() error { return c.probe(ctx, n, "/readyz") }); err != nil {
		return nil, fmt.Errorf("%s did not become ready: %w", n.Name, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes, c.spare = append(c.nodes, n), c.spare[1:]
	return n, nil
}

// insist repeats a step that is not measured until it succeeds or ctx ends.
func insist(ctx context.Context, step func() error) error {
	var last error
	if err := proc.Poll(ctx, 250*time.Millisecond, func() (bool, error) {
		err := step()
		if ctx.Err() == nil {
			last = err
		}
		return err == nil, nil
	}); err != nil {
		return errors.Join(err, last)
	}
	return nil
}

// fill writes count values below prefix.
func (c *cluster) fill(ctx context.Context, prefix string, count, valueBytes int) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	conn, err := c.dial(c.nodes[0])
	if err != nil {
		return err
	}
	batch := min(max((1<<20)/valueBytes, 1), 100)
	for first := 0; first < count; first += batch {
		txn := &pb.TxnRequest{}
		for i := first; i < min(first+batch, count); i++ {
			put := &pb.PutRequest{Key: key(prefix, i), Value: value(valueBytes)}
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		if _, err := pb.NewKVClient(conn).Txn(ctx, txn); err != nil {
			return fmt.Errorf("failed to fill %s: %w", prefix, err)
		}
	}
	return nil
}

// inspect records what the logs and the kernel say about the nodes.
func (c *cluster) inspect(before elections.Terms, r *result) error {
	for _, n := range c.nodes {
		if err := n.CheckRunning(); err != nil {
			return err
		}
		rss, err := n.PeakRSS()
		if err != nil {
			return err
		}
		log, err := os.ReadFile(n.LogPath())
		if err != nil {
			return err
		}
		report := readLog(log)
		report.Name, report.PeakRSS = n.Name, rss
		r.Nodes = append(r.Nodes, report)
	}
	after, err := elections.Read(c.nodes)
	r.Elections, r.Transfers = after.Since(before)
	return err
}

// readLog counts the lines that a node writes at the default level.
func readLog(log []byte) nodeReport {
	r := nodeReport{Messages: map[string]int{}}
	for line := range bytes.Lines(log) {
		var entry struct {
			Level, Caller, Msg string
			Budget             int64 `json:"budget-bytes"`
		}
		if json.Unmarshal(line, &entry) != nil {
			entry.Msg = "(not JSON)"
		}
		r.Budget = max(r.Budget, entry.Budget)
		// gRPC's lines have the info level, but appear only with --log-level=debug.
		if entry.Level == "debug" || entry.Level == "info" && strings.HasPrefix(entry.Msg, "[") {
			r.DebugLines++
			continue
		}
		r.LogLines++
		r.Messages[entry.Msg]++
	}
	return r
}
